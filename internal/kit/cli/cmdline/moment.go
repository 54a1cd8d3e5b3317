package cmdline

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/units"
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
		if len(arg) <= 2 || arg[0] != '-' {
			continue
		}
		beginsWithDigit := arg[1] >= '0' && arg[1] <= '9'
		if beginsWithDigit && strings.ContainsAny(arg[len(arg)-1:], "dhms") {
			out[i] = " " + arg
		}
	}
	return out
}

// MomentFlag returns the value of a flag that takes a revision or a time. See Moment.
func MomentFlag(out *output.Printer, to *string) pflag.Value {
	return timeFlag(to, "moment", func(text string) (string, error) { return Moment(out, text) })
}

// FirstMomentFlag is like MomentFlag, for the start of a period that includes the moment. A time is exact.
func FirstMomentFlag(out *output.Printer, to *string) pflag.Value {
	return timeFlag(to, "moment", func(text string) (string, error) { return parseMoment(out, text, 0) })
}

// TimeFlag returns the value of a flag that takes a time, or nothing. It stores a form that agents of all versions read.
// The time is exact, as the start of a period needs it.
func TimeFlag(out *output.Printer, to *string, preset string) pflag.Value {
	*to = preset
	return periodFlag(out, to, func(string) time.Duration { return 0 })
}

// UntilFlag is like TimeFlag, for the end of a period. A time with milliseconds covers its whole last digit.
func UntilFlag(out *output.Printer, to *string) pflag.Value {
	return periodFlag(out, to, restOfLastDigit)
}

// periodFlag returns a flag for one end of a period. extra says how much to add to the time in a text.
func periodFlag(out *output.Printer, to *string, extra func(text string) time.Duration) pflag.Value {
	return timeFlag(to, "string", func(text string) (string, error) {
		switch text {
		case "":
			return "", nil
		case "now":
			return "0s", nil
		}
		return withDateAndZone(out, text, extra(text))
	})
}

// AgeFlag is like TimeFlag, for a flag that took only a duration in a release. The command calls Age with its value.
func AgeFlag(out *output.Printer, to *string, preset time.Duration) pflag.Value {
	*to = preset.String()
	return timeFlag(to, "duration", func(text string) (string, error) {
		if d, err := units.ParseDuration(text); err == nil {
			return d.Abs().String(), nil
		}
		return withDateAndZone(out, text, 0)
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

// Moment returns a revision or a time in a form that agents of all versions read. A time with milliseconds covers its
// whole last digit, so the printed time of an event is not before that event.
func Moment(out *output.Printer, text string) (string, error) {
	return parseMoment(out, text, restOfLastDigit(text))
}

// milliseconds matches the seconds of a time whose fraction has at least three digits. A duration has no colon.
var milliseconds = regexp.MustCompile(`:\d\d[.,](\d{3,})`)

// restOfLastDigit returns the distance from a time to the last nanosecond that begins with the same digits: 999,999 ns for
// 06:02:33.412. It is 0 for a time without milliseconds. A script that notes the second, changes something and restores
// to that second must not keep its change.
func restOfLastDigit(text string) time.Duration {
	match := milliseconds.FindStringSubmatch(text)
	if match == nil {
		return 0
	}
	digit := time.Second
	for range match[1] {
		digit /= 10
	}
	return max(digit-time.Nanosecond, 0)
}

// parseMoment is like Moment. It adds extra to a time.
func parseMoment(out *output.Printer, text string, extra time.Duration) (string, error) {
	text = strings.TrimSpace(text)
	if _, err := strconv.ParseUint(text, 10, 64); err == nil {
		return text, nil
	}
	moment, err := withDateAndZone(out, text, extra)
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
// The result is later by extra, which must be 0 for a duration.
func withDateAndZone(out *output.Printer, text string, extra time.Duration) (string, error) {
	now := out.Now().In(out.Zone)
	if t, ok := lastTimeOfDay(text, now); ok {
		full := t.Add(extra).Format(time.RFC3339Nano)
		fmt.Fprintf(out.Stderr, "%s is %s\n", text, full)
		return full, nil
	}
	if _, err := past.Time(text, now); err != nil {
		return "", errors.New("is no time; write for example " + TimeHelp)
	}
	full := past.WithZone(text, out.Zone)
	if extra == 0 {
		return full, nil
	}
	t, err := time.Parse(time.RFC3339Nano, strings.TrimSpace(full))
	if err != nil {
		return "", err
	}
	return t.Add(extra).Format(time.RFC3339Nano), nil
}

// WithAt adds the flag --at to a command that reads.
func WithAt(out *output.Printer, cmd *cobra.Command, at *string) *cobra.Command {
	cmd.Flags().Var(MomentFlag(out, at), "at", "show the past, at a revision or time: "+MomentHelp)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return cmd
}
