package cmdline

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/x/units"
)

// unitValue is the value of a flag with a time, a duration or a size. Releases have fixed each flag's typeName, and the text of
// its default. A word in backquotes in the flag's usage replaces typeName in the help.
type unitValue[T any] struct {
	to       *T
	typeName string
	parse    func(string) (T, error)
	format   func(T) string
}

func (v unitValue[T]) Type() string   { return v.typeName }
func (v unitValue[T]) String() string { return v.format(*v.to) }
func (v unitValue[T]) Set(text string) error {
	value, err := v.parse(strings.TrimSpace(text))
	if err == nil {
		*v.to = value
	}
	return err
}

// Duration returns the value of a flag that takes a duration. The caller must check its range.
func Duration(to *time.Duration, preset time.Duration) pflag.Value {
	*to = preset
	return unitValue[time.Duration]{to, "duration", units.ParseDuration, time.Duration.String}
}

// Lifetime is like Duration, but the value must be positive.
func Lifetime(to *time.Duration, preset time.Duration) pflag.Value {
	*to = preset
	return unitValue[time.Duration]{to, "duration", parseLifetime, formatDays}
}

func parseLifetime(text string) (time.Duration, error) {
	d, err := units.ParseDuration(text)
	if err == nil && d <= 0 {
		return 0, errors.New("is not positive; write for example 12h or 30d")
	}
	return d, err
}

func formatDays(d time.Duration) string {
	if d%units.Day != 0 {
		return d.String()
	}
	return formatInt(int64(d/units.Day)) + "d"
}

// Seconds is like Duration, but the value is whole seconds, and needs no unit.
func Seconds(to *int64) pflag.Value { return unitValue[int64]{to, "int", parseSeconds, formatInt} }

func parseSeconds(text string) (int64, error) {
	n, err := strconv.ParseInt(text, 0, 64)
	if err == nil && n <= int64(math.MaxInt64/time.Second) {
		return n, nil
	}
	d, err := units.ParseDuration(text)
	if err == nil && d%time.Second != 0 {
		return 0, errors.New("has a fraction of a second; write for example 90s or 1h")
	}
	return int64(d / time.Second), err
}

// Size returns the value of a flag that takes a size. A number without a unit is bytes, in the syntax of all integer
// flags. It may be negative, so the caller must check its range.
func Size(to *int64, preset int64) pflag.Value {
	*to = preset
	return unitValue[int64]{to, "int64", parseBytes, formatInt}
}

func parseBytes(text string) (int64, error) {
	n, err := strconv.ParseInt(text, 0, 64)
	if err != nil {
		return units.ParseSize(text)
	}
	return n, nil
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// HideZeroDuration keeps "(default 0s)" out of the help. pflag does that only for its own type of duration.
func HideZeroDuration(f *pflag.Flag) {
	if f.DefValue == "0s" {
		f.DefValue = "0"
	}
}
