package timing

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSteadyBelievesOnlyAJumpThatLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		s := SteadyFrom(time.Now().UnixNano())
		for i, step := range []struct{ wait, off, want time.Duration }{
			{0, year, 0}, {59 * time.Minute, year, 0}, {time.Second, 0, 0},
			{time.Minute, year, 0}, {time.Hour, year, year}, {0, -year, -year},
		} {
			time.Sleep(step.wait)
			if got := time.Until(s.Of(time.Now().Add(step.off))); got != step.want {
				t.Errorf("step %d: off by %s, want %s", i, got, step.want)
			}
		}
	})
}
