//go:build linux

package networking

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
)

// Packets go without the tunnel to nodes of this cluster that have announced it, and to ranges of other
// clusters in the setting.
func TestRouted(t *testing.T) {
	cfg := OverlayConfig{IPv4NativeRouting: netip.MustParsePrefix("10.8.0.0/15")}
	for _, c := range []struct {
		node  fsm.Node
		to    string
		wants bool
	}{
		{fsm.Node{Name: "n1"}, "10.8.0.0/24", false},
		{fsm.Node{Name: "n1", Native: true}, "10.1.0.0/24", true},
		{fsm.Node{Name: "west/n1"}, "10.9.1.0/24", true},
		{fsm.Node{Name: "west/n1"}, "10.0.0.0/8", false},
		{fsm.Node{Name: "west/n1"}, "fd00:9::/64", false},
	} {
		t.Run(fmt.Sprint(c.node.Name, " ", c.to), func(t *testing.T) {
			if got := routed(cfg, &c.node, netip.MustParsePrefix(c.to)); got != c.wants {
				t.Errorf("got %t", got)
			}
		})
	}
}
