package cli

import (
	"errors"
	"fmt"
	"net/netip"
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

// addChoiceFlag adds a flag of the type choice to a command, with its default value and shell completion.
func addChoiceFlag(cmd *cobra.Command, to *string, name, value, usage string, of ...string) {
	*to = value
	cmd.Flags().Var(choice{to, of}, name, usage)
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(of, cobra.ShellCompDirectiveNoFileComp))
}

// prefixValue is a flag that takes a range of addresses, or nothing.
type prefixValue struct{ to *netip.Prefix }

func (v prefixValue) Type() string { return "string" }

func (v prefixValue) String() string {
	if v.to == nil || !v.to.IsValid() {
		return ""
	}
	return v.to.String()
}

func (v prefixValue) Set(s string) (err error) {
	if *v.to = (netip.Prefix{}); s == "" {
		return nil
	}
	if *v.to, err = netip.ParsePrefix(s); err != nil {
		return errors.New("is no range; give one such as 10.244.0.0/24 or fd00:10:244::/64")
	}
	return nil
}
