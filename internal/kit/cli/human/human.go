// Package human formats numbers, durations, hashes and labels for people.
package human

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/verdict/finding"
)

// Times returns a text for how often something was seen.
func Times(n uint64) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

// maxListed is how many items FirstOf keeps.
const maxListed = 10

// FirstOf shortens a list, and says how many of what it leaves out.
func FirstOf(all []string, what string) []string {
	if len(all) <= maxListed {
		return all
	}
	return append(all[:maxListed:maxListed], fmt.Sprintf("and %d %s", len(all)-maxListed, what))
}

// UTC formats a time, given in nanoseconds since 1970, in UTC and with milliseconds.
func UTC(ns int64) string { return time.Unix(0, ns).UTC().Format(units.EventTime) }

// Until returns a text for how long an address stays open, or "" if the log does not have the end yet.
func Until(ns int64) string {
	if ns == 0 {
		return ""
	}
	return " until " + UTC(ns)
}

// OrDash returns s, or a dash if it is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// Number formats a number.
func Number[T ~uint32 | ~uint64 | ~int](n T) string { return fmt.Sprint(n) }

// ShortHash returns the first 6 bytes of a hash, which are enough to compare by eye.
func ShortHash(h []byte) string {
	return OrDash(hex.EncodeToString(h[:min(len(h), 6)]))
}

// Duration formats d with about three digits.
func Duration(d time.Duration) string {
	for _, unit := range []time.Duration{time.Hour, time.Minute, time.Second, time.Millisecond, time.Microsecond} {
		if d >= unit {
			return d.Round(unit / 100).String()
		}
	}
	return d.String()
}

// Labels lists labels, sorted: "app=web,tier=front".
func Labels(labels map[string]string) string {
	parts := make([]string, 0, len(labels))
	for k, v := range labels {
		parts = append(parts, k+"="+v)
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

// Plural returns a count with its noun: "1 policy", "2 policies".
func Plural(n int, one string) string {
	if n != 1 && strings.HasSuffix(one, "y") {
		return fmt.Sprintf("%d %sies", n, strings.TrimSuffix(one, "y"))
	}
	return phrase.Count(n, one)
}

// Printable replaces line breaks and other control characters by spaces.
func Printable(text string) string { return finding.Printable(text) }
