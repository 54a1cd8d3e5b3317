//go:build linux

package encryption

import (
	"fmt"
	"maps"
	"testing"
)

// Counters survive a round trip, and no other line hides one.
func FuzzParseCounters(f *testing.F) {
	f.Add("XfrmInError             \t0\nXfrmInNoStates          \t17\n", uint64(3))
	f.Add("XfrmInError -1\nXfrmOutError 18446744073709551616\nthree words 1", ^uint64(0))
	f.Fuzz(func(t *testing.T, text string, n uint64) {
		counters := parseCounters(fmt.Sprintf("%s\nXfrmInTmplMismatch      \t%d\n", text, n))
		if got, ok := counters["XfrmInTmplMismatch"]; !ok || got != n {
			t.Errorf("the last counter is %d, want %d", got, n)
		}
		var written []byte
		for name, value := range counters {
			written = fmt.Appendf(written, "%-24s\t%d\n", name, value)
		}
		if again := parseCounters(string(written)); !maps.Equal(again, counters) {
			t.Errorf("%v becomes %v", counters, again)
		}
	})
}
