package units

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"
)

var durations = map[string]time.Duration{
	"0": 0, "0d": 0, "1.5h": 90 * time.Minute, "+1s": time.Second,
	"7d": 7 * Day, "010d": 10 * Day, "1d0": Day, "1d12h": 36 * time.Hour, "-1d12h": -36 * time.Hour, "65535d": 65535 * Day,
}

func TestParseDuration(t *testing.T) {
	for text, want := range durations {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "7", "d", "1d5", "1d-1h", "1h1d", "1d1d", "1.5d", "--1d", "65536d", "65535d2000000h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is %v; want an error", text, got)
		}
	}
}

var sizes = map[string]int64{
	"0": 0, "010": 10, "1B": 1, "2k": 2000, "2KB": 2000, "500MB": 500e6, "10Gi": 10 << 30, "10GiB": 10 << 30, "10 GiB": 10 << 30,
	"1.5TiB": 3 << 39, "0.1KiB": 102, "9223372036854775807": math.MaxInt64,
}

func TestParseSize(t *testing.T) {
	for text, want := range sizes {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for text, want := range map[string]error{
		"": errSize, "GiB": errSize, "-1GiB": errSize, "1.5": errSize, "10m": errSize, "10Gb": errSize, "1e3": errSize, "0.0001k": errSize,
		"8388608TiB": errTooLarge, "9223372036854775808": errTooLarge,
	} {
		if got, err := ParseSize(text); !errors.Is(err, want) {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
}

// All durations of Go keep their meaning, and only a minus makes one negative.
func FuzzDuration(f *testing.F) {
	for text := range durations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseDuration(text)
		want, goErr := time.ParseDuration(text)
		if goErr == nil && (err != nil || got != want) {
			t.Errorf("%q is %v, %v; in Go it is %v", text, got, err, want)
		}
		if got != 0 && (got < 0) != strings.HasPrefix(text, "-") {
			t.Errorf("%q is %v", text, got)
		}
	})
}

// A size is close to the result of floating-point arithmetic, which does not wrap around.
func FuzzSize(f *testing.F) {
	for text := range sizes {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseSize(text)
		if err != nil {
			return
		}
		digits := strings.TrimRight(text, " kKMGTiB")
		number, _ := strconv.ParseFloat(digits, 64)
		unit, _ := ParseSize("1" + text[len(digits):])
		want := number * float64(unit)
		if math.Abs(float64(got)-want) > 1+want/1e12 {
			t.Errorf("%q is %d; want %f", text, got, want)
		}
	})
}
