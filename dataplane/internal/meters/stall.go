package meters

import (
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// The programs note a stall when a further packet shows it (bpf/include/report/stall.h). That may take seconds, because
// a sender doubles its pauses. So this file finds the stalls whose last segment has had no answer.

// vainResending returns the times of the first and the last old segment of a side, if it has sent them for long enough.
func vainResending(m *abi.Meter, side int) (first, last time.Duration, found bool) {
	first = time.Duration(atomic.LoadUint64(&m.FirstResentNS[side]))
	last = time.Duration(atomic.LoadUint64(&m.LastResentNS[side]))
	return first, last, m.Resent[side] >= abi.StallResent && last-first >= abi.StallNS
}

// stalledAt returns the time at which a connection has stalled, or 0.
func stalledAt(m *abi.Meter, now time.Duration) time.Duration {
	noted := atomic.LoadUint64(&m.StalledNS)
	if noted != 0 {
		return time.Duration(noted)
	}
	for side := range m.Resent {
		first, last, found := vainResending(m, side)
		if found && now-last >= abi.StallAnswerNS {
			return first
		}
	}
	return 0
}

// awaitsVerdict reports whether a connection will have stalled soon, unless an answer comes.
func awaitsVerdict(m *abi.Meter) bool {
	_, _, first := vainResending(m, 0)
	_, _, second := vainResending(m, 1)
	return (first || second) && !m.StallTaken
}

// hasResumed reports whether the packets of a reading have ended a stall. A keep-alive does not.
func hasResumed(m *abi.Meter, r *Reading) bool {
	if isUDP(m) {
		return r.Received.Packets > 0
	}
	return m.Progressed && m.Resent == [2]uint8{}
}
