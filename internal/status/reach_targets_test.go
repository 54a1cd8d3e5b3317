//go:build linux

package status

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
)

func TestAnAddedRangeIsNotProbed(t *testing.T) {
	t.Parallel()
	n := &fsm.Node{AddedRanges: 2}
	for _, text := range []string{"fd00:1::/64", "10.0.1.0/24", "10.0.7.0/24", "fd00:7::/64"} {
		n.EndpointCIDRs = append(n.EndpointCIDRs, netip.MustParsePrefix(text))
	}
	for ipv4, want := range map[bool]string{true: "10.0.1.1", false: "fd00:1::1"} {
		var r Prober
		r.cfg.EnableIPv4, r.cfg.EnableIPv6 = ipv4, true
		if got := r.gatewayOf(n); got.String() != want {
			t.Errorf("with IPv4 %t: %s, want %s", ipv4, got, want)
		}
	}
}
