package setting

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/x/input"
)

// Problems collects what is wrong with settings, so that a user sees all at once. Each one begins with its flag.
type Problems struct{ all []error }

// Refuse adds a problem if wrong is true.
func (p *Problems) Refuse(wrong bool, format string, args ...any) {
	if wrong {
		p.Add(fmt.Errorf(format, args...))
	}
}

// Add adds errors, except nil ones.
func (p *Problems) Add(errs ...error) { p.all = append(p.all, errs...) }

// Err returns all problems, or nil.
func (p *Problems) Err() error { return errors.Join(p.all...) }

// CheckRereadable refuses standard input for flags whose files the agent opens again while it runs.
func CheckRereadable(flags *pflag.FlagSet, names ...string) error {
	for _, name := range names {
		if f := flags.Lookup(name); f != nil && f.Value.String() == input.StdinPath {
			return fmt.Errorf("%s: %q is standard input, which the agent cannot read again for changes; name a file", name, input.StdinPath)
		}
	}
	return nil
}

// CheckInterval refuses a negative duration.
func CheckInterval(name string, d time.Duration) error {
	if d < 0 {
		return fmt.Errorf("%s: %s; give the duration without a minus", name, d)
	}
	return nil
}
