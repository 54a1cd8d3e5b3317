package agentcmd

import (
	"bytes"
	"fmt"
	"os"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// loadSettings is [setting.Load]. It also tells cfg what the agent must know about its configuration file.
func loadSettings(flags *pflag.FlagSet, cfg *node.Config) error {
	isGiven := func(name string) bool { return flags.Changed(name) || os.Getenv(setting.EnvName(name)) != "" }
	onlyMachinesFile := !isGiven(setting.FileFlag) && !isGiven("bpf-root")
	if err := setting.Load(flags); err != nil {
		return err
	}
	cfg.OwnsMachine = onlyMachinesFile && flags.Changed("bpf-root")
	path := flags.Lookup(setting.FileFlag).Value.String()
	loaded := regularContent(path)
	cfg.SettingsChanged = func() bool {
		now := regularContent(path)
		return len(now) > 0 && !bytes.Equal(now, loaded)
	}
	return nil
}

// regularContent returns nil for a file that is missing, or that cannot be read twice, such as a pipe.
func regularContent(path string) []byte {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	content, _ := os.ReadFile(path) // it counts as missing until it can be read
	return content
}

// startAgain replaces the process by a new one with the same command line. It returns only an error.
func startAgain() error {
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, os.Environ())
	}
	return fmt.Errorf("start the agent again: %w", err)
}
