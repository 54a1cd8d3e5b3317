// Package cmdline has the parts of a command line that commands share: groups, checks of arguments, and types of flags.
package cmdline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Group makes a command that only has subcommands.
func Group(use, short, long, example string) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long, Example: example,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				cmd.SetOut(cmd.ErrOrStderr())
				_ = cmd.Help()
				return &exit.Error{Code: exit.Usage}
			}
			return exit.Usagef("%w; see `%s --help`", UnknownCommand(cmd), cmd.CommandPath())
		},
	}
}

// UnknownCommand returns an error if the first argument of a group is not one of its commands. cobra checks
// the flags first, so it would report an unknown flag instead.
func UnknownCommand(cmd *cobra.Command) error {
	if !cmd.HasSubCommands() || cmd.Flags().NArg() == 0 {
		return nil
	}
	name := cmd.Flags().Arg(0)
	var hint string
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		hint = fmt.Sprintf("; did you mean %q?", strings.Join(near, " or "))
	} else {
		hint = phrase.Hint(name, phrase.Names(slices.Values(cmd.Commands()), (*cobra.Command).Name))
	}
	return fmt.Errorf("unknown command %q for %q%s", name, cmd.CommandPath(), hint)
}
