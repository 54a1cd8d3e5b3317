package hostnet

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// hostWith returns a host with one interface for each address. All its routes have the address with a star as their
// source. An address with a tilde is temporary, and is on the interface before it.
func hostWith(addresses string) Host {
	var h Host
	var source netip.Addr
	for i, text := range strings.Fields(addresses) {
		a := Address{Prefix: netip.MustParsePrefix(strings.Trim(text, "*~")), Link: i}
		a.Temporary = strings.Contains(text, "~")
		if a.Temporary {
			a.Link--
		}
		if strings.Contains(text, "*") {
			source = a.Addr()
		}
		h.Addresses = append(h.Addresses, a)
	}
	h.Source = func(to netip.Addr) netip.Addr {
		if to.Is4() != source.Is4() {
			return netip.Addr{}
		}
		return source
	}
	return h
}

func TestChoose(t *testing.T) {
	t.Parallel()
	type step struct {
		after      time.Duration
		host, want string
	}
	own, second := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("198.51.100.1")
	member := Known{Recorded: own, Peers: []netip.Addr{netip.MustParseAddr("192.0.2.2")}, InUse: true}
	for name, c := range map[string]struct {
		known Known
		steps []step
	}{
		"a card is late": {member, []step{
			{0, "", "192.0.2.1"},
			{time.Hour, "*10.0.2.15/24", "192.0.2.1"},
			{Grace - time.Second, "*10.0.2.15/24", "192.0.2.1"},
			{0, "*10.0.2.15/24 192.0.2.1/24", "192.0.2.1"},
		}},
		"a card is very late": {member, []step{
			{0, "*10.0.2.15/24", "192.0.2.1"},
			{Grace, "*10.0.2.15/24", "10.0.2.15"},
			{time.Hour, "*10.0.2.15/24", "10.0.2.15"},
			{0, "*10.0.2.15/24 192.0.2.1/24", "192.0.2.1"},
		}},
		"a new lease": {member, []step{{0, "*10.0.2.15/24 192.0.2.7/24", "192.0.2.7"}}},
		"only IPv6, and no peer has that": {member, []step{
			{0, "*2001:db8:1::1/64", "192.0.2.1"},
			{time.Hour, "*2001:db8:1::1/64", "192.0.2.1"},
		}},
		"a single node": {Known{}, []step{
			{0, "*2001:db8:1::1/64", "2001:db8:1::1"},
			{0, "2001:db8:1::1/64 *192.0.2.1/24", "192.0.2.1"},
			{0, "*2001:db8:1::1/64", "192.0.2.1"},
			{0, "*10.0.2.15/24", "10.0.2.15"},
		}},
		"a temporary address": {Known{}, []step{{0, "2001:db8:1::1/64 *~2001:db8:1::2/64", "2001:db8:1::1"}}},
		"the orchestrator names the second card": {Known{Recorded: own, Preferred: second, InUse: true}, []step{
			{0, "*192.0.2.1/24 198.51.100.1/24", "198.51.100.1"},
			{0, "*192.0.2.1/24", "198.51.100.1"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var chooser Chooser
			known, now := c.known, time.Now()
			for i, s := range c.steps {
				now = now.Add(s.after)
				known.Recorded = chooser.Choose(hostWith(s.host), known, now)
				if known.Recorded.String() != s.want {
					t.Fatalf("step %d, with %q: %s, want %s", i, s.host, known.Recorded, s.want)
				}
			}
		})
	}
}
