package hostnet

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Grace is how long a node waits for its address before it takes one of another network. Cards get their addresses
// one after the other, and a switch with spanning tree blocks a new link for up to 50 seconds (IEEE 802.1D).
const Grace = time.Minute

// internet has addresses for documentation (RFC 5737, RFC 3849). Since nobody uses them, the route to them is the
// default route.
var internet = []netip.Addr{netip.MustParseAddr("192.0.2.0"), netip.MustParseAddr("2001:db8::")}

// Known is what a node knows about its address, besides what the host has. Zero addresses are not known.
type Known struct {
	Recorded  netip.Addr   // the address that the cluster has for this node
	Preferred netip.Addr   // the address that the orchestrator has for it
	Peers     []netip.Addr // addresses of some other nodes, voters first
	InUse     bool         // other machines may rely on Recorded
}

// Chooser chooses the address at which other nodes reach this one (ADR 68). The zero value is ready, and safe for
// concurrent use.
type Chooser struct {
	mu      sync.Mutex
	lost    netip.Addr // a recorded address that the node had to give up; it takes it again if it comes back
	waiting time.Time  // since when the host has other addresses, but not the recorded one; zero: it is not so
}

// Choose returns the node's address; zero: it has never had one. While the node waits for its recorded address, the
// host does not have the result. The caller must then call again from time to time.
func (c *Chooser) Choose(h Host, k Known, now time.Time) netip.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.Has(k.Recorded) {
		c.waiting = time.Time{}
		if c.lost == k.Recorded {
			c.lost = netip.Addr{}
		}
	}
	for _, a := range []netip.Addr{k.Preferred, c.lost} {
		if h.Has(a) {
			return a
		}
	}
	best, routed := h.best(k.Peers)
	worseFamily := best.Is6() && k.Recorded.Is4() && !slices.ContainsFunc(k.Peers, netip.Addr.Is6)
	switch {
	case !k.Recorded.IsValid(), !k.InUse && routed && !worseFamily:
		return best
	case h.Has(k.Recorded):
		return k.Recorded
	}
	if a, ok := h.first(func(a Address) bool { return a.Contains(k.Recorded) && !a.NoCarrier && !a.Temporary }); ok {
		return c.replace(k.Recorded, a.Addr()) // a new lease in the same network
	}
	if !best.IsValid() || (worseFamily && k.InUse) {
		c.waiting = time.Time{}
		return k.Recorded
	}
	if c.waiting.IsZero() {
		c.waiting = now
	}
	if now.Sub(c.waiting) < Grace {
		return k.Recorded
	}
	return c.replace(k.Recorded, best)
}

func (c *Chooser) replace(lost, next netip.Addr) netip.Addr {
	if !c.lost.IsValid() {
		c.lost = lost
	}
	return next
}

// best returns the source address of connections to the peers, or else to the internet. If there is no such route,
// routed is false, and it returns the first address of an interface that works.
func (h Host) best(peers []netip.Addr) (addr netip.Addr, routed bool) {
	for _, to := range slices.Concat(peers, internet) {
		source, ok := h.find(h.Source(to))
		if ok && source.Temporary {
			link := source.Link
			source, ok = h.first(func(a Address) bool { return a.Link == link && a.Addr().Is6() && !a.Temporary })
		}
		if ok {
			return source.Addr(), true
		}
	}
	a, _ := h.first(func(a Address) bool { return !a.NoCarrier && !a.Temporary })
	return a.Addr(), false
}
