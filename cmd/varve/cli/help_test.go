package cli

import (
	"io"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// Help must fit into 80 columns, except for examples, which people copy.
func TestHelpFitsATerminal(t *testing.T) {
	everyCommand(newApp(os.Stdin, io.Discard, io.Discard).root(), func(cmd *cobra.Command) {
		lines := strings.Split(wrapText(cmd.Long, 80), "\n")
		if cmd.HasParent() {
			lines = append(lines, "  "+strings.Repeat(" ", max(len(cmd.Name()), cmd.NamePadding()))+" "+cmd.Short)
		}
		for _, line := range lines {
			if n := utf8.RuneCountInString(line); n > 80 {
				t.Errorf("%s: %d columns: %s", cmd.CommandPath(), n, line)
			}
		}
	})
}

func TestFill(t *testing.T) {
	const text = "One sentence that is\nlong. Another.\n\nNames:\n  a   stays   as it is, however long\nEnd.\n"
	const want = "One sentence\nthat is long.\nAnother.\n\nNames:\n  a   stays   as it is, however long\nEnd."
	if got := wrapText(text, 13); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestVerbsThatMeanTheSame(t *testing.T) {
	other := map[string]string{"delete": "remove", "remove": "delete", "get": "show", "show": "get"}
	everyCommand(newApp(os.Stdin, io.Discard, io.Discard).root(), func(cmd *cobra.Command) {
		alias, ok := other[cmd.Name()]
		if !ok {
			return
		}
		if found, _, err := cmd.Parent().Find([]string{alias}); found != cmd {
			t.Errorf("%s has no alias %s: %v", cmd.CommandPath(), alias, err)
		}
	})
}

func TestAgentHelpBeginsWithCommonFlags(t *testing.T) {
	help := varve(t, nil, "", "agent", "--help").stdout
	_, flags, _ := strings.Cut(help, "\nCommon flags:\n")
	common, others, _ := strings.Cut(flags, "\n\n")
	if !strings.Contains(common, "--join ") || strings.Contains(common, "--bpf-") || !strings.Contains(others, "\nEncryption:\n") {
		t.Error(help)
	}
}
