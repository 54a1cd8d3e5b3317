package netfilter

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestAsManyDetoursAsAllowed(t *testing.T) {
	t.Parallel()
	host, _, _ := guardedLink(t)
	for _, server := range outsideAddrs {
		conn, err := host.DialUDP(t.Context(), netip.AddrPortFrom(server, 81)) // nobody listens there
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		c, own := config, netip.MustParseAddrPort(conn.LocalAddr().String()).Port()
		for i := range uint16(MaxDetours) {
			c.Detours = append(c.Detours, Detour{Port: own - i, Peer: netip.AddrPortFrom(server, 81), Backend: netip.AddrPortFrom(server, 80)})
		}
		if _, err := host.Ensure(c); err != nil {
			t.Fatal(err)
		}
		if err := testns.RoundTrip(conn, "elsewhere", guardPatience); err != nil {
			t.Errorf("%s: %v", server, err)
		}
	}
}
