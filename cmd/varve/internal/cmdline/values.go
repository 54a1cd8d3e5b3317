package cmdline

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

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

// DaysValue is the value of a flag with a duration, which may also be in days.
type DaysValue time.Duration

// Type names the value in the help text.
func (v *DaysValue) Type() string { return "duration" }

func (v *DaysValue) String() string {
	if d := time.Duration(*v); d%(24*time.Hour) != 0 {
		return d.String()
	}
	return strconv.FormatInt(int64(*v)/int64(24*time.Hour), 10) + "d"
}

// Set parses the value.
func (v *DaysValue) Set(s string) error {
	var d time.Duration
	days, err := strconv.ParseUint(strings.TrimSuffix(s, "d"), 10, 16)
	if d = time.Duration(days) * 24 * time.Hour; !strings.HasSuffix(s, "d") {
		d, err = time.ParseDuration(s)
	}
	if err != nil || d <= 0 {
		return fmt.Errorf("is no duration such as 12h or 30d")
	}
	*v = DaysValue(d)
	return nil
}
