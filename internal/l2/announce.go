//go:build linux

package l2

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane"
)

// pauses are those between the announcements of an address. Switches and routers limit the rate of ARP, so some get lost.
var pauses = [...]time.Duration{200 * time.Millisecond, 800 * time.Millisecond, time.Second, time.Second, time.Second, time.Second}

// objectionTime is how long a node that was away waits before it announces what it had before. If the addresses have
// moved meanwhile, another node answers its hello with a claim.
const objectionTime = 300 * time.Millisecond

// announcements has the addresses that must still be announced.
type announcements struct {
	pending    map[netip.Addr]series
	announceAt time.Time // the earliest series.next; zero: there is none
}

// series is the state of the announcements of one address.
type series struct {
	next time.Time
	sent int
}

func (s *announcements) put(addr netip.Addr, x series) {
	if s.pending == nil {
		s.pending = map[netip.Addr]series{}
	}
	s.pending[addr] = x
	if s.announceAt.IsZero() || x.next.Before(s.announceAt) {
		s.announceAt = x.next
	}
}

// schedule starts announcements for the addresses that are new, or have a new interface, carrier or MAC address.
func (a *Announcer) schedule(before plan) (started bool) {
	now := time.Now()
	for addr, row := range a.plan.owned {
		had, ok := before.owned[addr]
		isNew := func(l dataplane.L2Link) bool { return l.Up && !slices.Contains(before.sets[had.Interfaces], l) }
		switch {
		case before.owned != nil && (!ok || had.Revision != row.Revision):
			a.put(addr, series{next: now})
		case slices.ContainsFunc(a.plan.sets[row.Interfaces], isNew):
			a.put(addr, series{next: now.Add(objectionTime)})
		default:
			continue
		}
		started = true
	}
	return started
}

// announceAgain announces the addresses that this node got after a revision. However often it is called, it causes
// few more than one announcement a second.
func (a *Announcer) announceAgain(after uint64) {
	now := time.Now()
	for addr, row := range a.plan.owned {
		if row.Revision <= after {
			continue
		}
		x, ok := a.pending[addr]
		if !ok {
			x.next = now
		}
		a.put(addr, series{x.next, min(x.sent, len(pauses)-1)})
	}
}

// announce sends the announcements that are due.
func (a *Announcer) announce(ctx context.Context) {
	now := time.Now()
	if a.announceAt.IsZero() || now.Before(a.announceAt) {
		return
	}
	if err := a.readSilence(ctx); err != nil {
		a.fail(err)
	}
	all, failed := a.pending, map[uint32]bool{}
	a.announcements = announcements{}
	for addr, x := range all {
		row, ok := a.plan.owned[addr]
		if !ok || a.isSilenced(addr) {
			continue
		}
		if now.Before(x.next) {
			a.put(addr, x)
			continue
		}
		for _, l := range a.plan.sets[row.Interfaces] {
			if !l.Up || failed[l.Index] { // else each frame may wait for its timeout
				continue
			}
			sent := a.send(announcement(addr, l, x.sent%2 == 1))
			failed[l.Index] = !sent
			a.Metrics.CountAnnouncement(sent)
		}
		if x.sent < len(pauses) {
			a.put(addr, series{now.Add(pauses[x.sent]), x.sent + 1})
		}
	}
}

// announcement returns a gratuitous ARP packet (RFC 5227, 2.3), or an unsolicited neighbour advertisement (RFC 4861,
// 7.2.6). Some devices take only ARP requests and others only replies, so the caller sends both in turn.
func announcement(addr netip.Addr, l dataplane.L2Link, reply bool) frame {
	ip := addr.AsSlice()
	if addr.Is4() {
		op, target := byte(1), [6]byte{}
		if reply {
			op, target = 2, l.MAC // so Linux knows that the reply is gratuitous
		}
		return frame{l.Index, broadcast, unix.ETH_P_ARP, slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, op}, l.MAC[:], ip, target[:], ip)}
	}
	const override, targetLinkAddress, hops = 0x20, 2, 255
	all := netip.IPv6LinkLocalAllNodes().AsSlice()
	body := &icmp.RawBody{Data: slices.Concat([]byte{override, 0, 0, 0}, ip, []byte{targetLinkAddress, 1}, l.MAC[:])}
	// fails only for an unknown type
	message, _ := (&icmp.Message{Type: ipv6.ICMPTypeNeighborAdvertisement, Body: body}).Marshal(icmp.IPv6PseudoHeader(ip, all)) // a known type
	header := []byte{6 << 4, 0, 0, 0, 0, byte(len(message)), unix.IPPROTO_ICMPV6, hops}
	return frame{l.Index, [6]byte{0x33, 0x33, 0, 0, 0, 1}, unix.ETH_P_IPV6, slices.Concat(header, ip, all, message)}
}
