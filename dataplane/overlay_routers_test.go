package dataplane

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// A router of an equal route may send packets although this node never sends any through it.
func TestEachRouterOfAnEqualRouteIsKnown(t *testing.T) {
	t.Parallel()
	w := &driftingNode{testNode: newNode(t, nil)}
	outside := newNS(t, "outside")
	w.wire(outside, "uplink", outsideNet)
	_, err := outside.Output(t.Context(), "sh", "-ec", "ip address add 172.16.0.1/24 dev eth0; ip address add fe80::2/64 dev eth0 nodad")
	w.check(err)
	w.ip("address", "add", "172.16.0.9/24", "dev", "uplink")
	w.ip("address", "add", "fe80::9/64", "dev", "uplink", "nodad")
	w.ip("neighbour", "add", "172.16.0.3", "dev", "uplink", "lladdr", "02:00:00:00:00:03")
	w.ip(strings.Fields("route add 203.0.113.2 nexthop via 172.16.0.1 nexthop via inet6 fe80::2 dev uplink nexthop via 172.16.0.3")...)

	_, _, err = w.EnsureOverlay(t.Context(), Overlay{
		Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4,
		Native: true, Peers: []netip.Addr{netip.MustParseAddr("203.0.113.2")},
	})
	w.check(err)
	for router, want := range map[string]string{"172.16.0.1": "lladdr", "fe80::2": "lladdr", "172.16.0.3": "PERMANENT"} {
		testwait.Until(t, "the entry of "+router, func(ctx context.Context) error {
			entry, err := w.node.Output(ctx, "ip", "neighbour", "show", router)
			if err == nil && !strings.Contains(entry, want) {
				err = fmt.Errorf("it is %q, want %s", entry, want)
			}
			return err
		})
	}
}
