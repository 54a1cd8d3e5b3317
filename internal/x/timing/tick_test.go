package timing

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestTicksOfAllLoopsFallTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var got []time.Duration
		time.Sleep(300 * time.Millisecond)
		//testwait:other the clock is fake
		for range Ticks(t.Context(), time.Second) {
			got = append(got, time.Since(start))
			if len(got) == 3 {
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Millisecond)
		Tick(t.Context(), 250*time.Millisecond)
		got = append(got, time.Since(start))
		if want := []time.Duration{300 * time.Millisecond, time.Second, 2 * time.Second, 2250 * time.Millisecond}; !slices.Equal(got, want) {
			t.Errorf("ticks at %v, want %v", got, want)
		}
	})
}
