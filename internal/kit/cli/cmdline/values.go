package cmdline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// choice is a flag that takes one value from a list. It ignores upper and lower case.
type choice struct {
	to     *string
	values []string
}

func (c choice) String() string { return *c.to }
func (c choice) Type() string   { return "string" }
func (c choice) Set(s string) error {
	i := slices.IndexFunc(c.values, func(known string) bool { return strings.EqualFold(known, s) })
	if i < 0 {
		return fmt.Errorf("is not one of %s", strings.Join(c.values, ", "))
	}
	*c.to = c.values[i]
	return nil
}

// AddChoiceFlag adds a flag of the type choice to a command, with its default value and shell completion.
func AddChoiceFlag(cmd *cobra.Command, to *string, name, value, usage string, of ...string) {
	*to = value
	cmd.Flags().Var(choice{to, of}, name, usage)
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(of, cobra.ShellCompDirectiveNoFileComp))
}
