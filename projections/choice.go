package projections

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// Choice says what the eBPF programs of one node do with a new connection to a frontend.
type Choice struct {
	// Backends are those among which the programs choose: the lowest tier of the frontend's set.
	Backends []ChosenBackend
	// Local says that a traffic policy allows only backends of this node. Elsewhere says that the service then has ready
	// backends, on whichever node.
	Local, Elsewhere bool
	// Ranges says that the client must be in the source ranges of the service.
	Ranges bool
}

// ChosenBackend is a backend with the port at which it serves a frontend.
type ChosenBackend struct {
	*fsm.Backend
	At netip.AddrPort
}

// Choose returns the Choice of a node for clients in a scope. It reads the same rows that the node has in
// [FrontendMap] and [BackendMap].
func Choose(v fsm.View, self *fsm.Node, x *fsm.Service, f fsm.Frontend, from abi.ServiceScope) Choice {
	front := frontendRow(v, self, x, f, from).Value
	out := Choice{
		Local:     front.Flags&abi.FrontendLocal != 0,
		Elsewhere: front.Flags&abi.FrontendElsewhere != 0,
		Ranges:    front.Flags&abi.FrontendRanges != 0,
	}
	lowest := abi.TierKept
	for l, b := range v.BackendsOf(x.Ref) {
		for _, row := range backendRows(v, self, x, l, b) {
			tier := row.Value.Tier
			if row.Key.Set != front.Set || tier == abi.TierKept || tier > lowest {
				continue
			}
			if tier < lowest {
				lowest, out.Backends = tier, nil
			}
			port := uint16(row.Key.PortBE[0])<<8 | uint16(row.Key.PortBE[1])
			out.Backends = append(out.Backends, ChosenBackend{b, netip.AddrPortFrom(b.Addr, port)})
		}
	}
	slices.SortFunc(out.Backends, func(a, b ChosenBackend) int { return a.At.Compare(b.At) })
	return out
}
