package cli

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// varveWithoutLinux runs a command line with the commands that other systems have.
func varveWithoutLinux(t *testing.T, args ...string) result {
	t.Helper()
	var stdout, stderr strings.Builder
	a := newApp(strings.NewReader(""), &stdout, &stderr)
	a.newMachine = withoutLinux
	code := a.run(t.Context(), args)
	return result{code, stdout.String(), stderr.String()}
}

// Other systems know every command. Those that need Linux say so, whatever their flags are.
func TestCommandsWithoutLinux(t *testing.T) {
	t.Parallel()
	other := newApp(nil, io.Discard, io.Discard)
	other.newMachine = withoutLinux
	var needLinux []string
	var compare func(full, portable *cobra.Command)
	compare = func(full, portable *cobra.Command) {
		if portable.Short != full.Short || portable.Hidden != full.Hidden || portable.GroupID != full.GroupID {
			t.Errorf("%s: the lists of commands show it differently", full.CommandPath())
		}
		if strings.Contains(portable.Long, "This command needs Linux") {
			needLinux = append(needLinux, commandName(full))
			for _, c := range append([]*cobra.Command{full}, full.Commands()...) {
				got := varveWithoutLinux(t, strings.Fields(commandName(c)+" --state-dir /nonexistent -y")...)
				if got.code != exit.Usage || !strings.Contains(got.stderr, "this command needs Linux") {
					t.Errorf("%s: %+v", c.CommandPath(), got)
				}
			}
			return
		}
		if !slices.EqualFunc(full.Commands(), portable.Commands(), func(a, b *cobra.Command) bool { return a.Name() == b.Name() }) {
			t.Fatalf("%s: has other commands without Linux", full.CommandPath())
		}
		for i, c := range full.Commands() {
			compare(c, portable.Commands()[i])
		}
	}
	compare(newApp(nil, io.Discard, io.Discard).root(), other.root())
	want := []string{"agent", "cleanup", "cluster create", "cluster recover", "cni", "demo", "dns-proxy", "doctor", "kubernetes", "recorder"}
	if !slices.Equal(needLinux, want) {
		t.Errorf("%q need Linux, want %q", needLinux, want)
	}
}

func TestPolicyTestWithoutLinux(t *testing.T) {
	t.Parallel()
	first, _, _ := strings.Cut(testCases, "\n")
	cases := tempFile(t, first)
	if got := varveWithoutLinux(t, "policy", "test", cases); got.code != exit.Yes {
		t.Errorf("with the default engine: %+v", got)
	}
	for _, engine := range []string{"bpf", "both"} {
		got := varveWithoutLinux(t, "policy", "test", "--engine", engine, cases)
		if got.code != exit.Usage || !strings.Contains(got.stderr, "give --engine tables") {
			t.Errorf("with the engine %s: %+v", engine, got)
		}
	}
}
