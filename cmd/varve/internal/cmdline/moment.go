package cmdline

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cmd/varve/internal/output"
	"github.com/varve-net/varve/internal/units"
	"github.com/varve-net/varve/past"
)

// MomentHelp has examples of moments, for the help text of a flag.
const MomentHelp = "4711, " + TimeHelp

// TimeHelp is MomentHelp for a flag that takes no revision.
const TimeHelp = "03:00, 2h, 7d, 2026-03-01T03:00:00Z, now"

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

// MomentFlag returns the value of a flag that takes a revision or a time. See Moment.
func MomentFlag(out *output.Printer, to *string) pflag.Value {
	return timeFlag(to, "moment", func(text string) (string, error) { return Moment(out, text) })
}

// TimeFlag returns the value of a flag that takes a time, or nothing. It stores a form that agents of all versions read.
func TimeFlag(out *output.Printer, to *string, preset string) pflag.Value {
	*to = preset
	return timeFlag(to, "string", func(text string) (string, error) {
		switch text {
		case "":
			return "", nil
		case "now":
			return "0s", nil
		}
		return withDateAndZone(out, text)
	})
}

// AgeFlag is like TimeFlag, for a flag that took only a duration in a release. The command calls Age with its value.
func AgeFlag(out *output.Printer, to *string, preset time.Duration) pflag.Value {
	*to = preset.String()
	return timeFlag(to, "duration", func(text string) (string, error) {
		if d, err := units.ParseDuration(text); err == nil {
			return d.Abs().String(), nil
		}
		return withDateAndZone(out, text)
	})
}

// Age returns how long before now the value of an AgeFlag is.
func Age(value string, now time.Time) time.Duration {
	t, _ := past.Time(value, now) // the flag has checked it
	return now.Sub(t)
}

func timeFlag(to *string, typeName string, parse func(string) (string, error)) pflag.Value {
	return unitValue[string]{to, typeName, parse, strings.Clone}
}

// Moment returns a revision or a time in a form that agents of all versions read.
func Moment(out *output.Printer, text string) (string, error) {
	text = strings.TrimSpace(text)
	if _, err := strconv.ParseUint(text, 10, 64); err == nil {
		return text, nil
	}
	moment, err := withDateAndZone(out, text)
	if err != nil {
		return "", fmt.Errorf("%q %w; write for example %s", text, past.ErrMoment, MomentHelp)
	}
	if _, err := units.ParseDuration(moment); err == nil {
		return "-" + strings.TrimPrefix(moment, "-"), nil
	}
	return moment, nil
}

// withDateAndZone checks a time, and adds what only the client knows: the user's zone, and the date of a time of day.
// It prints that date on standard error. A duration stays as it is, since with --log it counts from the last record.
func withDateAndZone(out *output.Printer, text string) (string, error) {
	now := out.Now().In(out.Zone)
	if t, ok := lastTimeOfDay(text, now); ok {
		full := t.Format(time.RFC3339Nano)
		fmt.Fprintf(out.Stderr, "%s is %s\n", text, full)
		return full, nil
	}
	if _, err := past.Time(text, now); err != nil {
		return "", errors.New("is no time; write for example " + TimeHelp)
	}
	return past.WithZone(text, out.Zone), nil
}

// WithAt adds the flag --at to a command that reads.
func WithAt(out *output.Printer, cmd *cobra.Command, at *string) *cobra.Command {
	cmd.Flags().Var(MomentFlag(out, at), "at", "show the past, at a revision or time: "+MomentHelp)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return cmd
}
