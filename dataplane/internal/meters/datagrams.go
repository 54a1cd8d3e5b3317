package meters

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// A client may keep one UDP socket for all its requests, so its failures open no connection. Such a connection has stalled if
// its requests had replies, and now have none. The programs do not use a UDP meter's fields for TCP, so this file does.

const (
	// A connection has requests and replies after this many readings in a row with both. A handshake takes fewer.
	minExchanges = 3
	// It has stalled after this many readings with only requests, over this time.
	minUnanswered = 3
	replyPatience = 5 * time.Second
)

func isUDP(m *abi.Meter) bool { return m.Opening.Event.Protocol == unix.IPPROTO_UDP }

// watchDatagrams takes a reading, and notes a stall in the meter.
func watchDatagrams(m *abi.Meter, r *Reading) {
	exchanges, unanswered, sinceNS := &m.Acked[0], &m.Acked[1], &m.FirstResentNS[0]
	sent, received := r.Sent.Packets, r.Received.Packets
	switch {
	case received > 0:
		*unanswered = 0
		if sent > 0 && 2*received >= sent {
			*exchanges = min(*exchanges+1, minExchanges)
		}
	case sent == 0:
	case *exchanges < minExchanges:
		*exchanges = 0
	case *unanswered == 0:
		*unanswered, *sinceNS = 1, uint64(r.At)
	default:
		*unanswered = min(*unanswered+1, minUnanswered)
		if *unanswered == minUnanswered && r.At-time.Duration(*sinceNS) >= replyPatience {
			m.StalledNS = *sinceNS
		}
	}
}
