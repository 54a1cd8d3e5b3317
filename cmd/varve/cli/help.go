package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// Help is printed without cobra's templates. A program that executes a template can call any method by its name, so the
// linker would have to keep all exported methods of all types.

// printHelp prints what a command does, and its usage. Lines are broken at the terminal's width.
func (a *app) printHelp(cmd *cobra.Command) {
	a.out.Format = output.Table
	w := a.helpWriter(cmd)
	if text := cmp.Or(cmd.Long, cmd.Short); text != "" {
		width := min(cmp.Or(output.WidthOf(w), 80), 100)
		fmt.Fprint(w, wrapText(a.out.Commands.RenameInHelp(text), width), "\n\n")
	}
	if cmd.Runnable() || cmd.HasSubCommands() {
		fmt.Fprintln(w, a.usage(cmd, output.WidthOf(w)))
	}
}

// helpWriter returns standard output, unless the command has chosen standard error.
func (a *app) helpWriter(cmd *cobra.Command) io.Writer {
	if cmd.OutOrStdout() == a.out.Stderr {
		return a.out.Stderr
	}
	return a.out.Stdout
}

func (a *app) printUsage(cmd *cobra.Command) error {
	w := a.helpWriter(cmd)
	_, err := fmt.Fprintln(w, a.usage(cmd, output.WidthOf(w)))
	return err
}

// usage returns the syntax, examples, subcommands and flags of a command. width is 0 for no limit.
func (a *app) usage(cmd *cobra.Command, width int) string {
	// This comes first, since only then does UseLine know of the inherited flags.
	local, inherited := flagSections(cmd), cmd.InheritedFlags()
	var sections []string
	add := func(title, body string) {
		if body != "" {
			sections = append(sections, title+"\n"+strings.TrimRight(body, "\n"))
		}
	}
	// Groups of commands are runnable only to report an unknown command, so help does not show them as runnable.
	isGroup := cmd.HasAvailableSubCommands()
	switch {
	case isGroup:
		add("Usage:", "  "+cmd.CommandPath()+" [command]")
	case cmd.Runnable():
		add("Usage:", "  "+cmd.UseLine())
	default:
		sections = append(sections, "Usage:")
	}
	if len(cmd.Aliases) > 0 {
		add("Aliases:", "  "+cmd.NameAndAliases())
	}
	add("Examples:", a.out.Commands.RenameInHelp(cmd.Example))
	if cmd.HasParent() {
		add("Available Commands:", commandList(cmd))
	} else {
		for _, task := range dailyTasks {
			add(task.title, task.list(cmd))
		}
		add("All commands:", commandIndex(cmd))
	}
	for _, section := range local {
		add(section.title+":", a.flagUsages(section.flags, width))
	}
	add("Global Flags:", a.flagUsages(inherited, width))
	if isGroup {
		sections = append(sections, fmt.Sprintf(`Use "%s [command] --help" for more information about a command.`, cmd.CommandPath()))
	}
	return strings.Join(sections, "\n\n")
}

func (a *app) flagUsages(flags *pflag.FlagSet, width int) string {
	flags.VisitAll(func(f *pflag.Flag) { f.Usage = a.out.Commands.RenameInHelp(f.Usage) })
	return flags.FlagUsagesWrapped(width)
}

// commandList returns a line for each subcommand.
func commandList(cmd *cobra.Command) string {
	var lines strings.Builder
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			fmt.Fprintf(&lines, "  %-*s %s\n", c.NamePadding(), c.Name(), c.Short)
		}
	}
	return lines.String()
}

// versionWriter is cobra's standard output. It shortens the line for --version, which cobra can change only with a template.
type versionWriter struct {
	w    io.Writer
	root *cobra.Command
}

func (v versionWriter) Write(p []byte) (int, error) {
	if string(p) != v.root.DisplayName()+" version "+v.root.Version+"\n" {
		return v.w.Write(p)
	}
	if _, err := fmt.Fprintln(v.w, "varve", v.root.Version); err != nil {
		return 0, err
	}
	return len(p), nil
}

func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]...",
		Short: "Show how a command is used",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			var names []string
			if about, _, err := cmd.Root().Find(args); err == nil {
				for _, c := range about.Commands() {
					names = append(names, c.Name()+"\t"+c.Short)
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err == nil && about.HasSubCommands() && len(rest) > 0 {
				err = about.ParseFlags(rest)
			}
			if err = cmp.Or(err, cmdline.UnknownCommand(about)); err != nil {
				return err
			}
			return about.Help()
		},
	}
}

// wrapText breaks paragraphs into lines of at most width characters. It does not change lines that begin with a
// space.
func wrapText(text string, width int) string {
	var out strings.Builder
	column := 0
	for line := range strings.Lines(strings.TrimSpace(text)) {
		if strings.TrimSpace(line) == "" || line[0] == ' ' {
			if column > 0 {
				out.WriteByte('\n')
			}
			out.WriteString(line)
			column = 0
			continue
		}
		for _, word := range strings.Fields(line) {
			switch {
			case column > 0 && column+1+len(word) > width:
				out.WriteByte('\n')
				column = 0
			case column > 0:
				out.WriteByte(' ')
				column++
			}
			out.WriteString(word)
			column += len(word)
		}
	}
	return out.String()
}
