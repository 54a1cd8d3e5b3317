// Package units parses the durations and sizes that users write. docs/reference/values.md describes them.
// Errors continue a sentence that begins with the value.
package units

import (
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Day is the unit d. It has 24 hours, also if daylight saving time begins or ends.
const Day = 24 * time.Hour

// EventTime is the layout for the time of an event or a revision. It has milliseconds, so that --at finds the event.
const EventTime = "2006-01-02T15:04:05.000Z07:00"

var (
	errDuration = errors.New("is no duration; write for example 90s, 1h30m or 7d")
	errTooLong  = errors.New("is too long; give at most 65535d")
	errSize     = errors.New("is no size; write for example 1048576, 500MB or 10GiB")
	errTooLarge = errors.New("is too large; give less than 8388608TiB")
)

var withDays = regexp.MustCompile(`^([-+]?)([0-9]+)d([0-9.].*)?$`)

// ParseDuration is like [time.ParseDuration], but also takes whole days at the beginning: 7d, 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	match := withDays.FindStringSubmatch(text)
	if match != nil {
		days, err := strconv.ParseUint(match[2], 10, 16)
		if err != nil {
			return 0, errTooLong
		}
		text = match[1] + strconv.FormatUint(24*days, 10) + "h"
		if match[3] != "0" { // the only number that needs no unit
			text += match[3]
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errDuration
	}
	return d, nil
}

var size = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) ?(k|[KMGT]i?)?B?$`)

var factors = map[string]int64{
	"": 1, "K": 1e3, "M": 1e6, "G": 1e9, "T": 1e12,
	"KI": 1 << 10, "MI": 1 << 20, "GI": 1 << 30, "TI": 1 << 40,
}

// ParseSize parses a decimal number with an optional unit: 4096, 500MB, 1.5GiB, or 10Gi as in Kubernetes.
// It rounds down, but never to 0, which often means "no limit". The result is not negative.
func ParseSize(text string) (int64, error) {
	match := size.FindStringSubmatch(text)
	if match == nil {
		return 0, errSize
	}
	exact, ok := new(big.Rat).SetString(match[1])
	if !ok || (match[2] == "" && strings.Contains(text, ".")) {
		return 0, errSize
	}
	exact.Mul(exact, big.NewRat(factors[strings.ToUpper(match[2])], 1))
	whole := new(big.Int).Quo(exact.Num(), exact.Denom())
	if !whole.IsInt64() {
		return 0, errTooLarge
	}
	if whole.Sign() != exact.Sign() {
		return 0, errSize
	}
	return whole.Int64(), nil
}
