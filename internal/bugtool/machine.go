package bugtool

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
)

// files are copied into the archive.
var files = []string{"/proc/version", "/proc/cmdline", "/etc/os-release", "/proc/meminfo", "/proc/loadavg", "/proc/net/softnet_stat", "/proc/sys/kernel/random/boot_id"}

// commands are run, and their output goes into the archive. A command that is not installed is left out.
var commands = [][]string{
	{"uname", "-a"},
	{"ip", "-d", "-s", "link"},
	{"ip", "address"},
	{"ip", "rule"},
	{"ip", "route", "show", "table", "all"},
	{"ip", "-6", "route", "show", "table", "all"},
	{"ip", "neighbour"},
	{"ss", "-s"},
	{"nft", "list", "ruleset"},
	{"sysctl", "-a", "--pattern", `^net\.(ipv4|ipv6)\.(conf\.(all|default)|ip_forward)|^net\.core\.bpf|^kernel\.unprivileged_bpf`},
	{"bpftool", "net"},
	{"bpftool", "prog"},
	{"bpftool", "map"},
	{"systemctl", "status", "--no-pager", "varve-agent", "varve-dns-proxy", "varve-bgp"},
	{"journalctl", "--no-pager", "-o", "short-iso", "-n", "20000", "-u", "varve-agent", "-u", "varve-dns-proxy", "-u", "varve-bgp"},
	{"dmesg", "--time-format", "iso", "--level", "emerg,alert,crit,err,warn"},
}

func fromMachine() (parts []part) {
	for _, name := range files {
		parts = append(parts, part{"machine" + name, func(_ context.Context, w io.Writer) error {
			data, err := os.ReadFile(name)
			if err == nil {
				_, err = w.Write(redact(data))
			}
			return err
		}})
	}
	for _, command := range commands {
		name := "machine/" + fileName(command)
		parts = append(parts, part{name, func(ctx context.Context, w io.Writer) error { return run(ctx, w, command) }})
	}
	return parts
}

// fileName makes a file name from a command's first words: "ip-route-show-table.txt".
func fileName(command []string) string {
	var words []string
	for _, word := range command[:min(len(command), 4)] {
		if word = strings.Trim(word, "-"); strings.Trim(word, "abcdefghijklmnopqrstuvwxyz0123456789-") == "" {
			words = append(words, word)
		}
	}
	return strings.Join(words, "-") + ".txt"
}

func run(ctx context.Context, w io.Writer, command []string) error {
	var out, problem bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &out, &problem
	err := cmd.Run()
	if errors.Is(err, exec.ErrNotFound) {
		return nil
	}
	if _, werr := w.Write(redact(out.Bytes())); werr != nil {
		return werr
	}
	if err != nil && out.Len() == 0 {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(problem.Bytes()))
	}
	return nil // an exit code is no error here: systemctl status reports the state of a unit with it
}

// secrets match what a log or a command line may contain: tokens and passwords after their names, keys and
// certificates in PEM, keys of IPsec, and credentials in the URL of a NATS server.
var secrets = []*regexp.Regexp{
	regexp.MustCompile(`(?i)((?:token|password|passwd|secret|authorization|bearer)["']?\s*[:= ]\s*["']?(?:(?:bearer|basic)\s+)?)[^\s"',]+`),
	regexp.MustCompile(`(?s)(-----BEGIN [A-Z ]+-----).*?(?:-----END [A-Z ]+-----|$)`),
	regexp.MustCompile(`(rfc4106\(gcm\(aes\)\)\s+(?:0x)?)[0-9a-fA-F]+`),
	regexp.MustCompile(`((?:nats|tls|wss?)://)[^\s"']*@`),
}

func redact(text []byte) []byte {
	for _, s := range secrets {
		text = s.ReplaceAll(text, []byte("${1}[removed]"))
	}
	return text
}
