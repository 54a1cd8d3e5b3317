// Command varve is the agent and its command line.
package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	_ "golang.org/x/crypto/x509roots/fallback" // the container image has no certificate authorities, which AWS needs

	"github.com/varve-net/varve/cmd/varve/cli"
)

// plugins are the functions that run instead of the command line, by the name with which the program was started.
var plugins map[string]func(context.Context) int

func main() {
	Hide()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// A second signal kills the process if the first did not end it.
	context.AfterFunc(ctx, stop)
	if run, ok := plugins[filepath.Base(os.Args[0])]; ok {
		os.Exit(run(ctx))
	}
	if os.Args[0] == cli.ScriptPath {
		os.Exit(cli.RunForScript(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	switch filepath.Base(os.Args[0]) {
	case "kubectl-varve":
		os.Exit(cli.RunKubectl(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	case "kubectl_complete-varve": // kubectl asks it for completions
		os.Exit(cli.RunKubectl(ctx, append([]string{"__complete"}, os.Args[1:]...), os.Stdin, os.Stdout, os.Stderr))
	}
	os.Exit(cli.Run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}
