package dataplane

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
)

// Nodes come, go, share ranges, and move between the tunnel and the segment. The oracle is a comparison with the kernel's routes.
func TestChangesOfNodesLeaveNoDrift(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	own := outsideNet.Addr().Next()
	o := Overlay{Port: 8472, Addresses: []netip.Addr{own}, Gateway4: gateways.Gateway4, Native: true, Nodes: new(datapath.Peers)}
	w.Dataplane.node.Changes.Watching.Store(true) // but no message arrives
	ensure := func(ctx context.Context) []datapath.Drift {
		found, _, err := w.EnsureOverlay(ctx, o)
		w.check(err)
		return found
	}
	ensure(t.Context())
	random, written := rand.New(rand.NewPCG(1, 1)), 0
	for range 60 {
		compared := w.tunnel.RoutesComparedAt()
		for range 1 + random.IntN(3) {
			at := []netip.Addr{[]netip.Addr{own.Next(), own.Next().Next(), netip.MustParseAddr("203.0.113.9")}[random.IntN(3)]}
			to := []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.78.%d.0/24", random.IntN(6)))}
			peers := []datapath.Peer{{}, {Addresses: at, Ranges: to}, {Addresses: at, Direct: to}}
			o.Nodes.Set(fmt.Sprint("n", random.IntN(5)), peers[random.IntN(3)])
		}
		if found := ensure(t.Context()); w.tunnel.RoutesComparedAt() == compared {
			written += len(found)
		}
		w.Dataplane.node.Changes.Count.Add(1)
		if found := ensure(t.Context()); slices.ContainsFunc(found, func(d datapath.Drift) bool { return d.Kind == datapath.DriftRoute }) {
			t.Fatalf("the changes have left %v", found)
		}
	}
	if written < 30 {
		t.Errorf("only %d routes were written without a comparison", written)
	}
}
