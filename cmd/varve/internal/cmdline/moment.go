package cmdline

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cmd/varve/internal/output"
	"github.com/varve-net/varve/past"
)

// MomentHelp has examples of moments, for the help text of a flag.
const MomentHelp = "4711, 2026-03-01T03:00:00Z, -2h, now"

// MomentArgs lets users write a moment such as "-2h" as an argument. pflag would take it for a flag, so
// MomentArgs puts a space before it, which is trimmed later. No flag begins with a digit.
func MomentArgs(args []string) []string {
	out := slices.Clone(args)
	for i, arg := range out {
		if len(arg) > 2 && arg[0] == '-' && arg[1] >= '0' && arg[1] <= '9' && strings.ContainsAny(arg[len(arg)-1:], "dhms") {
			out[i] = " " + arg
		}
	}
	return out
}

// momentValue is the value of a flag such as --at: a revision or a time.
type momentValue struct {
	out *output.Printer
	to  *string
}

// MomentFlag returns the value of a flag that takes a revision or a time.
func MomentFlag(out *output.Printer, to *string) pflag.Value { return momentValue{out, to} }

// Moment returns a moment in the form for requests. A time without a time zone is in the zone that the output
// uses.
func Moment(out *output.Printer, text string) (string, error) {
	return past.WithZone(text, out.Zone), past.Check(text)
}

func (v momentValue) String() string { return *v.to }
func (v momentValue) Type() string   { return "moment" }
func (v momentValue) Set(s string) (err error) {
	*v.to, err = Moment(v.out, s)
	return err
}

// WithAt adds the flag --at to a command that reads.
func WithAt(out *output.Printer, cmd *cobra.Command, at *string) *cobra.Command {
	cmd.Flags().Var(MomentFlag(out, at), "at", "show the past, at a revision or time: "+MomentHelp)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return cmd
}
