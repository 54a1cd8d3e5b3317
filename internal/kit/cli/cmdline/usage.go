package cmdline

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/human"
)

// NoArgs accepts no argument.
func NoArgs(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("argument %q: the command takes none", args[0])
	}
	return nil
}

// OneArg accepts exactly one argument. what names it in the error.
func OneArg(what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != 1 {
			return fmt.Errorf("%s: give one %s", argCountText(args), what)
		}
		return nil
	}
}

// AtLeast accepts n or more arguments. what names them in the error.
func AtLeast(n int, what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < n {
			return fmt.Errorf("%s: give %s", argCountText(args), what)
		}
		return nil
	}
}

func argCountText(args []string) string {
	if len(args) == 0 {
		return "no argument"
	}
	return human.Plural(len(args), "argument")
}

// flagTypeHints describes the valid values for each type of flag.
var flagTypeHints = map[string]string{
	"bool":   "true or false",
	"int":    "a whole number",
	"uint32": "a whole number from 0",
	"uint64": "a whole number from 0",
}

// FlagError rewrites pflag's errors about flags, so that users understand them.
func FlagError(err error) error {
	var invalid *pflag.InvalidValueError
	if !errors.As(err, &invalid) {
		return err
	}
	return fmt.Errorf("--%s: %w", invalid.GetFlag().Name, ValueError(invalid.GetFlag(), invalid.GetValue(), invalid.Unwrap()))
}

// ValueError returns the error for a wrong value of the flag f. cause is the error of f.
func ValueError(f *pflag.Flag, value string, cause error) error {
	value = strings.TrimSpace(value) // see MomentArgs
	_, hasOwnErrors := f.Value.(unitValue[int64])
	if want := flagTypeHints[f.Value.Type()]; want != "" && !hasOwnErrors {
		return fmt.Errorf("%q is not %s", value, want)
	}
	if strings.HasPrefix(cause.Error(), strconv.Quote(value)) {
		return cause
	}
	return fmt.Errorf("%q %w", value, cause)
}
