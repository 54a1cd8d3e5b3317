package past

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// A time is refused, or its nanoseconds since 1970 keep its order. A duration never leads into the future, and a zone changes
// nothing but the zone.
func FuzzTime(f *testing.F) {
	for _, text := range []string{
		"2026-03-01T03:00:00.5+02:00", "2026-03-01 03:00", "2026-03-01", "-1h30m",
		"7d12h", "-65535d", "now", "1500-01-01", "9999-12-31", "65535d2000000h",
	} {
		f.Add(text)
	}
	now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		at, err := Time(text, now)
		if err != nil {
			if !errors.Is(err, ErrMoment) {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		if at.Before(now) != (at.UnixNano() < now.UnixNano()) {
			t.Errorf("%q is %v, and in nanoseconds %v", text, at, time.Unix(0, at.UnixNano()).UTC())
		}
		if !strings.Contains(strings.TrimLeft(strings.TrimSpace(text), "-"), "-") && at.After(now) {
			t.Errorf("%q before %v is %v", text, now, at)
		}
		if again, err := Time(WithZone(text, time.UTC), now); err != nil || !again.Equal(at) {
			t.Errorf("%q is %v, and with its zone %v, %v", text, at, again, err)
		}
	})
}
