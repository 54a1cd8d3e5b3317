package endpoint

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func emptyView() fsm.View { return fsm.New("test").View() }

func TestTakeGoesThroughTheWholeRangeOnce(t *testing.T) {
	r := netip.MustParsePrefix("10.1.2.0/29")
	a := newAddresses(emptyView, "n1", r)
	seen := map[netip.Addr]bool{}
	// The range has 8 addresses, but the network, gateway and broadcast addresses cannot be
	// used.
	for i := range 5 {
		addr, err := a.take(r)
		if err != nil {
			t.Fatalf("address %d: %v", i, err)
		}
		if seen[addr] || !r.Contains(addr) || addr == workload.Gateway(r) || addr == netip.MustParseAddr("10.1.2.7") || addr == r.Addr() {
			t.Fatalf("address %d: got %s", i, addr)
		}
		seen[addr] = true
	}
	if addr, err := a.take(r); err == nil {
		t.Fatalf("took %s from a full range", addr)
	} else if !strings.Contains(err.Error(), "10.1.2.0/29") {
		t.Errorf("error does not name the range: %v", err)
	}
	a.release(netip.MustParseAddr("10.1.2.3"))
	if addr, err := a.take(r); err != nil || addr != netip.MustParseAddr("10.1.2.3") {
		t.Fatalf("after a release: %s, %v", addr, err)
	}
}

func TestTakeLetsAddressesRest(t *testing.T) {
	r := netip.MustParsePrefix("fd00::/64")
	a := newAddresses(emptyView, "n1", r)
	first, err := a.take(r)
	if err != nil {
		t.Fatal(err)
	}
	a.release(first)
	second, err := a.take(r)
	if err != nil {
		t.Fatal(err)
	}
	if first == second {
		t.Errorf("%s was used again at once", first)
	}
}

func TestClaim(t *testing.T) {
	r := netip.MustParsePrefix("10.1.2.0/24")
	a := newAddresses(emptyView, "n1", r)
	for _, tt := range []struct {
		addr string
		want string // a part of the error; empty: success
	}{
		{"10.1.2.1", "gateway"},
		{"10.1.2.9", ""},
		{"10.1.2.9", "in use"},
		{"192.0.2.1", "not on this node"},
		{"10.1.2.0", "first or last"},
		{"10.1.2.255", "first or last"},
		{"10.9.2.255", "not on this node"},
	} {
		err := a.claim(netip.MustParseAddr(tt.addr))
		switch {
		case tt.want == "" && err != nil:
			t.Errorf("%s: %v", tt.addr, err)
		case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: got %v, want an error about %q", tt.addr, err, tt.want)
		}
	}
}

// Nodes without the log still know the earlier pod of an address.
func TestAddressesRestOverARestart(t *testing.T) {
	s := fsm.New("test")
	pod := func(e *eventpb.EndpointCreated) { e.WorkloadUid = e.Ref.Name }
	w := testevent.Writer{T: t, Cluster: "test", State: s}
	w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "old", 90, pod), testevent.Endpoint("n1", "new", 40, pod))
	r := netip.MustParsePrefix("10.0.0.0/24")
	if got, err := newAddresses(s.View, "n1", r).take(r); got != netip.MustParseAddr("10.0.0.41") {
		t.Errorf("got %s, %v", got, err)
	}
}
