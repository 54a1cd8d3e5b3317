package dataplane

import (
	"net/netip"
	"strings"
	"testing"
)

func TestTheMTUFollowsTheUplinks(t *testing.T) {
	t.Parallel()
	w := &driftingNode{testNode: newNode(t, nil)}
	o := Overlay{Port: 8472, Gateway4: gateways.Gateway4}
	want := func(when string, mtu int, commands ...string) {
		t.Helper()
		for _, c := range commands {
			w.ip(strings.Fields(c)...)
		}
		_, got, err := w.EnsureOverlay(t.Context(), o)
		w.check(err)
		if got != mtu {
			t.Errorf("%s: containers may have MTU %d, want %d", when, got, mtu)
		}
	}
	want("without an uplink", 0)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	want("without an address for the tunnel", 1420, "link set uplink mtu 1420")
	o.Addresses = []netip.Addr{outsideNet.Addr().Next()}
	want("alone", 1450, "link set uplink mtu 1450")
	want("after the uplink has changed", 9000, "link set uplink mtu 9000")
	want("with ECMP", 1400, "link add second up mtu 1400 type veth peer name end", "link set end up",
		"route replace default nexthop dev uplink nexthop dev second")
	want("with the MTU of a route", 1380, "route replace default dev uplink mtu 1380")

	o.Peers = []netip.Addr{o.Addresses[0].Next()}
	o.Ranges = []netip.Prefix{netip.MustParsePrefix("10.78.0.0/24")}
	want("with a node on the uplink's segment", 8950)
	want("on an underlay of 1280", 1280, "link set uplink mtu 1280")
	var clamped uint32
	w.check(w.objs.Maps()["tunnel_mtu"].Lookup(uint32(0), &clamped))
	if clamped != 1230 {
		t.Errorf("TCP is clamped to packets of %d bytes, want 1230", clamped)
	}
}
