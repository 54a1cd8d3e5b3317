package replay

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/fsm"
)

// BenchmarkReplay replays 100,000 typical events from memory.
func BenchmarkReplay(b *testing.B) {
	const events = 100_000
	all := records(b, events)
	b.ReportAllocs()
	before := cpu(b)
	for b.Loop() {
		if err := Run(b.Context(), all, events, fsm.New(all.Cluster)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(events*float64(b.N)/b.Elapsed().Seconds(), "events/s")
	b.ReportMetric(float64((cpu(b)-before).Nanoseconds())/events/float64(b.N), "cpu-ns/event")
}

// cpu returns the processor time of this process. On a machine that others also use, it is
// more exact than the clock.
func cpu(b *testing.B) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
