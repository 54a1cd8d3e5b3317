package cmdline

import (
	"testing"
	"time"
	_ "time/tzdata"
)

// The result is the same as that of a walk back through the minutes.
func FuzzTimeOfDay(f *testing.F) {
	zones := []string{"Europe/Berlin", "America/New_York", "America/Havana", "Australia/Lord_Howe", "Pacific/Apia", "UTC"}
	for zone, days := range [][]string{
		{"2026-03-29", "2026-10-25"}, {"2026-03-08", "2026-11-01"}, {"2026-11-01"}, {"2026-04-04"}, {"2011-12-30"}, {"2027-01-01"},
	} {
		for _, day := range days { // on which the offset or the year changes
			start, _ := time.Parse(time.DateOnly, day)
			for _, hours := range []int64{0, 1, 2, 6, 16, 24} {
				for _, text := range []string{"00:00", "1:45", "02:30", "23:59:59.5", "24:00"} {
					f.Add(text, uint8(zone), uint32(start.Unix()+hours*3600))
				}
			}
		}
	}
	f.Fuzz(func(t *testing.T, text string, zone uint8, seconds uint32) {
		location, err := time.LoadLocation(zones[int(zone)%len(zones)])
		if err != nil {
			t.Fatal(err)
		}
		now := time.Unix(int64(seconds), 0).In(location)
		got, ok := lastTimeOfDay(text, now)
		clock, err := time.Parse(time.TimeOnly, text)
		if err != nil {
			clock, err = time.Parse(time.TimeOnly, text+":00")
		}
		if ok != (err == nil) {
			t.Fatalf("%q is %v, %v; time.Parse says %v", text, got, ok, err)
		}
		if !ok {
			return
		}
		want := now.Truncate(time.Minute).Add(clock.Sub(clock.Truncate(time.Minute)))
		for want.After(now) || want.Hour() != clock.Hour() || want.Minute() != clock.Minute() {
			want = want.Add(-time.Minute)
		}
		if !got.Equal(want) {
			t.Errorf("the last %s at %v is %v; want %v", text, now, got, want)
		}
	})
}
