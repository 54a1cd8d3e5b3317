package owners

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// roundsAlone replaces probeRounds for a node that has no witness.
const roundsAlone = 10

// ShowsLife probes the machine of another node for the node own, which has no leader to ask. Every sign of life counts: an
// answer of the kernel at the node's address or at a gateway of its containers, or a backend that accepts a connection.
// A machine that was dead may have booted, so one of its backends must accept a connection.
func ShowsLife(ctx context.Context, view fsm.View, own string, n *fsm.Node, wasDead bool) bool {
	if !wasDead && kernelAnswers(ctx, n) {
		return true
	}
	targets, _ := backendsToProbe(view, own, n.Name)
	if len(targets) == 0 {
		return wasDead && kernelAnswers(ctx, n)
	}
	ctx, cancel := context.WithTimeout(ctx, backendWait)
	defer cancel()
	return anyAccepts(ctx, targets, probeBackend)
}

func kernelAnswers(ctx context.Context, n *fsm.Node) bool {
	targets := resolve(ctx, n.PeerAddress)
	if len(targets) == 0 {
		return true // nothing can be known
	}
	if probeAddresses(ctx, targets, 1) {
		return true
	}
	if len(n.EndpointCIDRs) > 0 {
		gateway := n.EndpointCIDRs[0].Addr().Next()
		targets = append(targets, netip.AddrPortFrom(gateway, targets[0].Port()))
	}
	return probeAddresses(ctx, targets, roundsAlone)
}

// backendsToProbe returns some backends of a node that the node own can dial, and whether the node has any backend.
func backendsToProbe(view fsm.View, own, node string) (targets []netip.AddrPort, hasBackends bool) {
	for l := range view.BackendLists() {
		for b := range view.BackendsIn(l.Ref) {
			if len(targets) == backendsProbed || view.MachineOf(l, b) != node {
				continue
			}
			hasBackends = true
			ports := l.PortsOf(b)
			i := slices.IndexFunc(ports, func(p fsm.BackendPort) bool { return p.Protocol == policy.ProtoTCP })
			// An address that this node has too is private, and leads to another container.
			takesTCP := i >= 0 && b.Ready
			if takesTCP && len(b.AlsoOn) == 0 && !ownsRangeOf(view, own, b.Addr) {
				targets = append(targets, netip.AddrPortFrom(b.Addr, ports[i].Port))
			}
		}
	}
	return targets, hasBackends
}

func anyAccepts(ctx context.Context, targets []netip.AddrPort, accepts func(context.Context, netip.AddrPort) bool) bool {
	accepted := make([]bool, len(targets))
	var probes sync.WaitGroup
	for i, target := range targets {
		probes.Go(func() { accepted[i] = accepts(ctx, target) })
	}
	probes.Wait()
	return slices.Contains(accepted, true)
}
