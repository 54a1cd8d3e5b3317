package projections

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// Base classes have small numbers, so that a baseSet has one bit for each.
const (
	baseHost      = uint64(abi.IdentityHost)
	baseWorldIPv4 = uint64(abi.IdentityWorldIPv4)
	baseWorldIPv6 = uint64(abi.IdentityWorldIPv6)
	basePod       = abi.ClassPod
	baseMesh      = uint64(abi.IdentityOtherCluster) // workloads of other clusters
)

// bases lists every base class that a peer of this cluster can have.
var bases = []uint64{
	baseHost, uint64(abi.IdentityUnmanaged), uint64(abi.IdentityHealth), uint64(abi.IdentityInit),
	uint64(abi.IdentityRemoteNode), uint64(abi.IdentityKubeAPIServer), uint64(abi.IdentityIngress),
	baseWorldIPv4, baseWorldIPv6, basePod,
}

// rowBases lists the base classes for which a table may have rows: bases, and the class of
// other clusters.
var rowBases = append(slices.Clone(bases), baseMesh)

type baseSet uint32

func (s baseSet) has(base uint64) bool { return s&(1<<base) != 0 }

// env has the properties of the node that decide what rules and entities mean.
type env struct {
	policies []*fsm.Policy
	cluster  string
	// hostServesAPI says that this node runs a Kubernetes API server. Then its host also
	// belongs to the entity kube-apiserver.
	hostServesAPI    bool
	auditMode        bool         // of this node
	meshed           bool         // this cluster is connected to others
	localAddresses   []netip.Addr // of this node
	enforcement      enforcement
	marker           marker
	l7NeedsIsolation bool // fsm.CorrectionL7WithoutIsolation holds
	otherProtocols   bool // fsm.CorrectionOtherProtocols holds
	strictHost       bool // fsm.CorrectionStrictHostFirewall holds
}

// entityBases returns the base classes that an entity covers. The entity must not be "all".
func (e env) entityBases(entity policy.Entity) baseSet {
	var s baseSet
	for _, base := range bases {
		id := uint32(base)
		if base == basePod {
			id = abi.IdentityFirstDynamic
		}
		if entity.MatchesIdentity(id) {
			s |= 1 << base
		}
	}
	if e.hostServesAPI && entity == policy.EntityKubeAPIServer {
		s |= 1 << baseHost
	}
	if e.meshed && entity == policy.EntityClusterMesh {
		s |= 1 << baseMesh
	}
	return s
}

// reservedLabels returns the labels of a base class other than basePod.
func (e env) reservedLabels(base uint64) policy.Labels {
	labels := policy.ReservedLabels(uint32(base))
	if base == baseHost && e.hostServesAPI {
		both := append(slices.Clone(labels), policy.ReservedLabels(abi.IdentityKubeAPIServer)...)
		return policy.NewLabels(slices.DeleteFunc(both, func(l policy.Label) bool { return l.Key == string(policy.EntityRemoteNode) })...)
	}
	return labels
}

// peer is a peer that may need a row in the class map.
type peer struct {
	number uint64
	ports  []fsm.NamedPort // the named ports that belong to the number; not used for ingress
	events []log.Revision
}

// group has the peers that no selector can distinguish: those of one identity, or the world
// of one address family.
type group struct {
	labels policy.Labels
	base   uint64
	first  int // the group's peers are peers[first:last]
	last   int
}

// universe has every peer that rules of one direction can concern, with the numbers that
// the BPF programs use for them in that direction.
type universe struct {
	peers  []peer
	groups []group
	cidrs  []netip.Prefix       // in order
	index  map[netip.Prefix]int // position of a prefix in peers

	marked map[string][]match // the peers that have a mark
	exact  exactPeers

	byLabels *policy.LabelIndex // of groups; nil until [universe.groupsOf] is called

	local      []netip.Addr // of this node; none for ingress
	firstLocal int          // position of the first one in peers
}

// newUniverse collects the peers of a direction. variants must be sorted by compareVariants,
// and cidrs by comparePrefixes, both without duplicates.
func (e env) newUniverse(d policy.Direction, variants []variant, cidrs []netip.Prefix, ids *ids) *universe {
	u := &universe{cidrs: cidrs, index: make(map[netip.Prefix]int, len(cidrs)), marked: map[string][]match{}, exact: e.marker.exact}
	add := func(v variant, p peer) {
		for _, mark := range v.marks {
			u.marked[mark] = append(u.marked[mark], match{peer: len(u.peers)})
		}
		u.peers = append(u.peers, p)
	}
	var reserved []variant
	for len(variants) > 0 && variants[0].identity == nil {
		reserved, variants = append(reserved, variants[0]), variants[1:]
	}
	for _, base := range rowBases {
		if base == basePod {
			continue
		}
		g := group{labels: e.reservedLabels(base), base: base, first: len(u.peers)}
		u.peers = append(u.peers, peer{number: base})
		if base == baseHost && d == policy.Egress {
			u.local, u.firstLocal = e.localAddresses, len(u.peers)
			for _, a := range u.local {
				u.peers = append(u.peers, peer{number: ids.localPeer(a)})
			}
		}
		for _, v := range reserved {
			if v.number&lowerHalf == base && (d == policy.Egress || v.seenByIngress()) {
				add(v, peer{number: v.number})
			}
		}
		for _, p := range cidrs {
			if base == worldOf(p) {
				u.index[p] = len(u.peers)
				u.peers = append(u.peers, peer{number: ids.cidrPeer(p)})
			}
		}
		g.last = len(u.peers)
		u.groups = append(u.groups, g)
	}
	for i := 0; i < len(variants); {
		id := variants[i].identity
		g := group{labels: id.Labels, base: abi.BaseClass(uint64(id.ID)), first: len(u.peers)}
		for ; i < len(variants) && variants[i].identity.ID == id.ID; i++ {
			v := variants[i]
			if d == policy.Ingress {
				v.number, v.marks = abi.IngressPeer(v.number), nil
			}
			if n := len(u.peers); n == g.first || u.peers[n-1].number != v.number {
				add(v, peer{number: v.number, ports: v.ports, events: []log.Revision{id.Revision}})
			}
		}
		g.last = len(u.peers)
		u.groups = append(u.groups, g)
	}
	return u
}

// worldOf returns the base class of a prefix.
func worldOf(p netip.Prefix) uint64 { return abi.WorldPeer(p.Addr().Is6()) }
