package dns

import (
	"math"
	"time"

	"golang.org/x/sys/unix"
)

// monotonicSeconds returns the time as in the maps.
func monotonicSeconds() uint32 { return uint32(monotonic() / int64(time.Second)) }

// monotonic returns CLOCK_MONOTONIC in nanoseconds.
func monotonic() int64 {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	return ts.Nano()
}

// minLifetime is the shortest time that an address is open, so that the first packet passes after an answer
// with a TTL of 0.
const minLifetime = 2 * time.Second

// deadline converts an expiry to seconds, as in the maps. It rounds up, so that an address never closes too
// early.
func deadline(monotonicNS int64) uint32 {
	if monotonicNS <= 0 {
		return 1
	}
	return uint32((monotonicNS + int64(time.Second) - 1) / int64(time.Second))
}

// clock is one moment on both clocks. The proxy's memory and the maps use the monotonic clock, because nobody
// can set it. The journal and the log use the wall clock, because they survive a reboot.
type clock struct {
	unixNS      int64
	monotonicNS int64
}

func readClock() clock { return clock{time.Now().UnixNano(), monotonic()} }

func (c clock) monotonic(unixNS int64) int64 { return unixNS - c.offset() }

// unix returns the wall clock's time for events, which must be after the epoch.
func (c clock) unix(monotonicNS int64) int64 { return max(1, monotonicNS+c.offset()) }

// longAgo is earlier than any expiry. (An expiry before this boot is negative.)
const longAgo = math.MinInt64 / 2

// offset returns the difference between wall clock and monotonic clock. It jumps when somebody sets the wall
// clock.
func (c clock) offset() int64 { return c.unixNS - c.monotonicNS }
