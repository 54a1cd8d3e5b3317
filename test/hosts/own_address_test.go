package hosts

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// With --node-ip, and for routes of type local, the log does not have an address of the host.
func TestContainerGetsNoAddressOfItsHost(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	m := s.AddMachine("n1")
	s.Start(m)
	first := s.Connect(m, "first", "first")
	next4, next6 := first.IPv4.Next(), first.IPv6.Next()
	s.IPBatch(m.NS, fmt.Sprintf("route add local %s dev lo", next4), fmt.Sprintf("route add local %s dev lo", next6))

	for _, addr := range []netip.Addr{next4, next6} {
		out, err := m.Varve(s.Context(), "endpoint", "add", "chosen", "--netns", s.NewHost("chosen").Path(), "--address", addr.String())
		if err == nil || !strings.Contains(out+err.Error(), "the host has it") {
			t.Errorf("a container with the host's address %s: %v\n%s", addr, err, out)
		}
	}
	second := s.Connect(m, "second", "second")
	if second.IPv4 == next4 || second.IPv6 == next6 {
		t.Errorf("the next container has got %s and %s; the host has %s and %s", second.IPv4, second.IPv6, next4, next6)
	}

	s.IPBatch(m.NS, fmt.Sprintf("route add local %s dev lo", first.IPv4))
	s.PrintsMatch(m, "the host has the address "+first.IPv4.String()+" of endpoint default/first", "status", "-o", "wide")
}
