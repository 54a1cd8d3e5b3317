package cli

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"mvdan.cc/sh/v3/syntax"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

var colourCode = regexp.MustCompile("\x1b\\[[0-9;]*m")

// onTerminal returns both streams of a command on a terminal of 80 columns, without colours. f may be nil.
func onTerminal(t *testing.T, f *fakeAgent, asPlugin bool, line string) string {
	t.Helper()
	args := strings.Fields(line)
	if f != nil {
		args = append([]string{"--socket", f.socket}, args...)
	}
	run := Run
	switch {
	case asPlugin && f == nil:
		run = RunKubectl
	case asPlugin:
		run = RunForScript
	}
	shown := terminal(t, 80, func(tty *os.File) { run(t.Context(), args, strings.NewReader(""), tty, tty) })
	return colourCode.ReplaceAllString(shown, "")
}

func wantFit(t *testing.T, command, shown string) {
	t.Helper()
	for line := range strings.SplitSeq(shown, "\n") {
		if n := utf8.RuneCountInString(line); n > 80 {
			t.Errorf("%s: a line of %d columns: %s", command, n, line)
		}
	}
}

// shellMeaning returns commands in one form, whatever their line breaks and comments.
func shellMeaning(t *testing.T, commands string) string {
	t.Helper()
	file, err := syntax.NewParser().Parse(strings.NewReader(commands), "")
	if err != nil {
		t.Fatalf("%v in:\n%s", err, commands)
	}
	var text strings.Builder
	if err := syntax.NewPrinter(syntax.SingleLine(true)).Print(&text, file); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

func TestAllHelpFitsAndItsExamplesCanBePasted(t *testing.T) {
	examples := regexp.MustCompile(`(?s)\nExamples:\n(.*?)\n\n[A-Z]`)
	bare := regexp.MustCompile("(?m)(^ +|`|\\| )varve (status|audit|log|policy|cluster|endpoint|doctor) ")
	everyCommand(newApp(os.Stdin, io.Discard, io.Discard).root(), func(cmd *cobra.Command) {
		line := strings.TrimPrefix(cmd.CommandPath(), "varve") + " --help"
		shown := onTerminal(t, nil, false, line)
		wantFit(t, line, shown)
		if cmd.Example != "" && shellMeaning(t, examples.FindStringSubmatch(shown)[1]) != shellMeaning(t, cmd.Example) {
			t.Errorf("%s: the examples have changed:\n%s", line, shown)
		}
		shown = onTerminal(t, nil, true, line)
		wantFit(t, "kubectl "+line, shown)
		if bare.MatchString(shown) {
			t.Errorf("kubectl %s: a command lacks kubectl:\n%s", line, shown)
		}
	})
}

func TestAnswersAndErrorsFit(t *testing.T) {
	f := everything(t)
	status := badStatus()
	status.Checks[0].Message = strings.Repeat("a long message ", 20)
	f.on(v1c.AgentServiceStatusProcedure, status)
	for _, line := range []string{
		"status", "status --verify -o wide", "endpoint get web", "policy get default/web", "log tail", "log verify", "bpf metrics list",
		"policy verdict --from web --to 203.0.113.7 --port 443", "audit bisect --from web --to 203.0.113.7 --port 443 --all",
		"status --" + strings.Repeat("x", 100), "policy apply " + strings.Repeat("folder/", 20), "audit", "version",
	} {
		wantFit(t, line, onTerminal(t, f, false, line))
		wantFit(t, "kubectl "+line, onTerminal(t, f, true, line))
	}
}

func TestDataOnATerminalIsUnchanged(t *testing.T) {
	f := everything(t)
	status := badStatus()
	status.Checks[0].Message = strings.Repeat("see `varve status` ", 9)
	f.on(v1c.AgentServiceStatusProcedure, status)
	for _, line := range []string{"status -o json", "status -o yaml", "log read -o json", "monitoring manifests"} {
		want := varve(t, f, "", strings.Fields(line)...)
		if got := onTerminal(t, f, true, line); got != want.stdout || got == "" {
			t.Errorf("%s:\n%s\nwant\n%s", line, got, want.stdout)
		}
	}
}

func TestAHealthyStatusIsShort(t *testing.T) {
	f := everything(t)
	for warnings := range 12 {
		status := goodStatus()
		status.Drift = &varvev1.DriftStatus{}
		status.Flows = &varvev1.FlowStoreStatus{}
		for i := range 40 {
			message := "all is well"
			if i < warnings {
				message = "warning: " + strings.Repeat("some words ", 10)
			}
			status.Checks = append(status.Checks, &varvev1.Check{Name: fmt.Sprint("check-", i), Ok: true, Message: message})
		}
		f.on(v1c.AgentServiceStatusProcedure, status)
		shown := onTerminal(t, f, false, "status --verify")
		if strings.Count(shown, "\n") > 12 || strings.Contains(shown, "check-0") != (warnings > 0) {
			t.Errorf("with %d warnings:\n%s", warnings, shown)
		}
		if wide := onTerminal(t, f, false, "status -o wide"); !strings.Contains(wide, "check-39") {
			t.Errorf("-o wide lacks a check:\n%s", wide)
		}
	}
}

func TestAFailureComesFirstWithItsRemedy(t *testing.T) {
	f := everything(t)
	status := goodStatus()
	status.Checks = append(status.Checks, &varvev1.Check{Name: "machine", Message: "no forwarding"})
	f.on(v1c.AgentServiceStatusProcedure, status)
	const want = "machine FAILED: no forwarding\n  Remedy: run `kubectl varve doctor`"
	for _, line := range []string{"status", "status -o wide"} {
		if shown := onTerminal(t, f, true, line); !strings.HasPrefix(shown, want) {
			t.Errorf("%s:\n%s", line, shown)
		}
	}
}

func TestPrintedCommandsKeepTheClusterOfThePlugin(t *testing.T) {
	var shown strings.Builder
	p, root := newPlugin(nil, &shown, &shown)
	if err := p.runLine(t.Context(), root, []string{"--context", "my prod", "--on-node", "n2", "version"}); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(p.out.Stdout, "Undo: varve log revert 5")
	if want := "Undo: kubectl varve --context 'my prod' --on-node n2 log revert 5\n"; !strings.HasSuffix(shown.String(), want) {
		t.Errorf("%q, want %q at its end", &shown, want)
	}
}

func TestHelpBeginsWithDailyWork(t *testing.T) {
	help := varve(t, nil, "", "--help").stdout
	daily, rest, _ := strings.Cut(help, "\nAll commands:\n")
	root := newApp(os.Stdin, io.Discard, io.Discard).root()
	listed := regexp.MustCompile(`(?m)^  ([a-z]+(?: [a-z]+)?)  +(.*)$`).FindAllStringSubmatch(daily, -1)
	if len(listed) != 12 {
		t.Errorf("%d commands come first, want 12:\n%s", len(listed), help)
	}
	for _, line := range listed {
		if cmd, _, _ := root.Find(strings.Fields(line[1])); commandName(cmd) != line[1] {
			t.Errorf("there is no command %s", line[1])
		}
	}
	for _, cmd := range root.Commands() {
		if cmd.IsAvailableCommand() && !regexp.MustCompile(` `+cmd.Name()+`[,\n]`).MatchString(rest) {
			t.Errorf("the help lacks %s", cmd.Name())
		}
	}
}
