package projections

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// variant is an identity together with all else by which rules tell its addresses apart.
type variant struct {
	identity *fsm.Identity // nil for a reserved one
	number   uint64        // of the peer; the lower half is the identity
	ports    []fsm.NamedPort
	marks    []string // sorted; see [marker]
}

func compareVariants(a, b variant) int {
	return cmp.Or(cmp.Compare(a.number&lowerHalf, b.number&lowerHalf), cmp.Compare(a.number, b.number))
}

const lowerHalf = 1<<32 - 1

// seenByIngress reports whether ingress rules can tell a variant of a reserved identity from the identity itself.
func (v variant) seenByIngress() bool { return abi.IngressPeer(v.number) == v.number }

// endpointVariants yields the addresses at which an endpoint is known on a node, each with its variant. If there are
// none, it yields the zero Prefix once. The variants have no identity.
func (m marker) endpointVariants(e *fsm.Endpoint, node string, ids *ids) iter.Seq2[netip.Prefix, variant] {
	return func(yield func(netip.Prefix, variant) bool) {
		var v variant // without a number until it is needed, because ids keeps every number until its release
		for _, a := range [...]netip.Addr{e.IPv4, e.IPv6} {
			if !a.IsValid() || (e.Private() && e.Node != node) {
				continue
			}
			if marks := m.of(alone(a)); v.number == 0 || !slices.Equal(marks, v.marks) {
				v = variant{number: ids.markedPeer(e.Identity, e.NamedPorts, marks), ports: e.NamedPorts, marks: marks}
			}
			if !yield(alone(a), v) {
				return
			}
		}
		if v.number == 0 {
			yield(netip.Prefix{}, variant{number: ids.endpointPeer(e.Identity, e.NamedPorts), ports: e.NamedPorts})
		}
	}
}

// nodeVariants yields the addresses that policies see as a node, each with its variant. local says that it is the node
// of the tables. Nodes of other clusters belong to the world, as they did before the clusters were connected.
func (m marker) nodeVariants(n *fsm.Node, local bool, ids *ids) iter.Seq2[netip.Prefix, variant] {
	return m.variantsAt(n.Addresses, n, local, ids)
}

// furtherVariants is nodeVariants for the addresses of [exactPeers.further]. Several nodes may have the same one.
func (m marker) furtherVariants(n *fsm.Node, local bool, ids *ids) iter.Seq2[netip.Prefix, variant] {
	return m.variantsAt(m.exact.further(n, local), n, local, ids)
}

func (m marker) variantsAt(addresses []netip.Addr, n *fsm.Node, local bool, ids *ids) iter.Seq2[netip.Prefix, variant] {
	identity := abi.IdentityRemoteNode
	switch {
	case local:
		identity = abi.IdentityHost
	case n.KubeAPIServer:
		identity = abi.IdentityKubeAPIServer
	}
	return func(yield func(netip.Prefix, variant) bool) {
		for _, a := range addresses {
			if n.Cluster() != "" || !yield(alone(a), reservedVariant(identity, m.ofNode(n, identity, alone(a)), ids)) {
				return
			}
		}
	}
}

// rangeVariants yields the ranges of another node that this one can reach, each with its variant. An address there that
// no endpoint has yet belongs to the cluster, not to the world.
func (m marker) rangeVariants(n *fsm.Node, ids *ids) iter.Seq2[netip.Prefix, variant] {
	return func(yield func(netip.Prefix, variant) bool) {
		identity := abi.IdentityUnmanaged
		if n.Cluster() != "" {
			identity = abi.IdentityOtherCluster
		}
		for _, r := range rangesOf(n) {
			if !yield(r, reservedVariant(identity, m.of(r), ids)) {
				return
			}
		}
	}
}

func reservedVariant(identity uint32, marks []string, ids *ids) variant {
	return variant{number: ids.markedPeer(identity, nil, marks), marks: marks}
}

// markedVariants returns the variants of a node's addresses and ranges that have marks.
func (m marker) markedVariants(n *fsm.Node, local bool, ids *ids) (marked []variant) {
	if len(m.peers) == 0 || n.Left {
		return nil
	}
	add := func(_ netip.Prefix, v variant) bool {
		if len(v.marks) > 0 {
			marked = append(marked, v)
		}
		return true
	}
	m.nodeVariants(n, local, ids)(add)
	m.furtherVariants(n, local, ids)(add)
	if !local {
		m.rangeVariants(n, ids)(add)
	}
	return marked
}
