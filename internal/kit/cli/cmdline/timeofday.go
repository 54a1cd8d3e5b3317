package cmdline

import (
	"time"

	"github.com/varve-net/varve/internal/x/units"
)

// lastTimeOfDay returns the last instant, up to now, at which the clocks of now's zone showed a time such as 03:00 or
// 03:00:15.5. It returns false for any other text.
func lastTimeOfDay(text string, now time.Time) (last time.Time, ok bool) {
	clock, err := time.Parse("15:04", text)
	if err != nil {
		clock, err = time.Parse(time.TimeOnly, text)
	}
	if err != nil {
		return last, false
	}
	// When daylight saving time begins or ends, a day lacks a time or has it twice, and time.Date would guess.
	// So try each recent day with each recent offset from UTC.
	const days = 3
	for back := range days {
		_, offset := now.Add(-time.Duration(back) * units.Day).Zone()
		zone := time.FixedZone("", offset)
		year, month, today := now.In(zone).Date()
		for day := today; day > today-days; day-- {
			t := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), zone).In(now.Location())
			_, actual := t.Zone()
			if actual == offset && !t.After(now) && t.After(last) {
				last = t
			}
		}
	}
	return last, !last.IsZero()
}
