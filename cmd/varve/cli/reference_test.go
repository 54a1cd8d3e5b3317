package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/testkit/testpage"
)

func TestReferenceOfCommands(t *testing.T) {
	t.Parallel()
	root := newApp(os.Stdin, io.Discard, io.Discard).root()
	var index, commands strings.Builder
	var describe func(*cobra.Command)
	describe = func(cmd *cobra.Command) {
		name := cmd.CommandPath()
		if cmd.Parent() == root {
			index.WriteString(testpage.Row(fmt.Sprintf("[%s](#%s)", name, strings.ReplaceAll(name, " ", "-")), cmd.Short))
		}
		fmt.Fprintf(&commands, "## %s\n\n%s.\n\n", name, cmd.Short)
		if help := helpOf(cmd); help != "" {
			fmt.Fprintf(&commands, "```text\n%s\n```\n\n", help)
		}
		if name == "varve agent" {
			commands.WriteString("Its flags have [their own page](agent-flags.md).\n\n")
		} else {
			commands.WriteString(flagTable(cmd.LocalFlags()))
		}
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				describe(sub)
			}
		}
	}
	describe(root)
	testpage.Check(t, "../../../docs/reference/commands.md", testpage.Header("command", "what it does")+index.String()+"\n"+commands.String())
}

func TestReferenceOfAgentFlags(t *testing.T) {
	t.Parallel()
	agent, _, err := newApp(os.Stdin, io.Discard, io.Discard).root().Find([]string{"agent"})
	if err != nil {
		t.Fatal(err)
	}
	var page strings.Builder
	for _, section := range flagSections(agent) {
		fmt.Fprintf(&page, "## %s\n\n%s", section.title, flagTable(section.flags))
	}
	testpage.Check(t, "../../../docs/reference/agent-flags.md", page.String())
}

// helpOf returns the syntax, the description and the examples of a command.
func helpOf(cmd *cobra.Command) string {
	parts := []string{"", strings.TrimSpace(wrapText(cmd.Long, 120)), ""}
	if !cmd.HasAvailableSubCommands() || strings.Contains(cmd.Use, " ") {
		parts[0] = "Usage: " + cmd.UseLine()
	}
	if cmd.Example != "" {
		parts[2] = "Examples:\n" + cmd.Example
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "\n\n")
}

// flagTable returns a table of the flags that help shows; "" if there are none.
func flagTable(flags *pflag.FlagSet) string {
	var rows strings.Builder
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		kind, usage := pflag.UnquoteUsage(f)
		name, preset := "`"+strings.TrimSpace("--"+f.Name+" "+kind)+"`", ""
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			preset = "`" + f.DefValue + "`"
		}
		rows.WriteString(testpage.Row(name, preset, usage))
	})
	if rows.Len() == 0 {
		return ""
	}
	return testpage.Header("flag", "default", "meaning") + rows.String() + "\n"
}
