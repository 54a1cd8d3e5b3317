package upgrades

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// party is an endpoint, one address of a node, or a peer outside the cluster.
type party struct {
	verdict.Party
	*selection
	name string
	node string // on which it runs
	// twins is the number of earlier endpoints on other nodes that no rule can tell from this one.
	twins int
}

// selection has the specs that select a party.
type selection struct {
	specs    []*policy.Spec
	affected bool // one of them belongs to a policy that the correction concerns
	cuts     []portCut
}

// parties stand for all of a cluster. Equal endpoints of one node have one party.
type parties struct {
	view             fsm.View
	endpoints, nodes []*party
	addressesOf      map[string][]*party // by node
}

func newParties(view fsm.View, affected []*policy.Policy) *parties {
	all := &parties{view: view, addressesOf: map[string][]*party{}}
	isAffected := map[policy.Ref]bool{}
	for _, p := range affected {
		isAffected[p.Ref] = true
	}
	all.addEndpoints(isAffected)
	all.addNodes(isAffected)
	return all
}

func (all *parties) addEndpoints(isAffected map[policy.Ref]bool) {
	type workload struct {
		identity uint32
		ports    string
	}
	type replica struct {
		workload
		node             string
		audited, private bool
	}
	selections, twins, seen := map[uint32]*selection{}, map[workload]int{}, map[replica]bool{}
	for e := range all.view.Endpoints() {
		w := workload{e.Identity, fmt.Sprint(e.NamedPorts)}
		key := replica{w, e.Node, e.AuditMode, e.Private()}
		identity, known := all.view.Identity(e.Identity)
		if seen[key] || !known {
			continue
		}
		seen[key] = true
		if selections[e.Identity] == nil && e.Cluster() != "" {
			selections[e.Identity] = new(selection) // its own cluster decides
		}
		if selections[e.Identity] == nil {
			selections[e.Identity] = selectionOf(all.view, identity.Labels, isAffected)
		}
		p := &party{Party: verdict.Party{Endpoint: e}, selection: selections[e.Identity], name: e.Ref.String(), node: e.Node, twins: twins[w]}
		all.endpoints = append(all.endpoints, p)
		twins[w]++
	}
}

func (all *parties) addNodes(isAffected map[policy.Ref]bool) {
	for n := range all.view.Nodes() {
		if n.Left {
			continue
		}
		selected := new(selection)
		_, identity, hasPolicy := projections.HostOf(all.view, n)
		if hasPolicy {
			selected = selectionOf(all.view, identity.Labels, isAffected)
		}
		for _, addr := range slices.Concat(n.Addresses, n.LocalAddresses) {
			if addr.Is6() && addr.IsLinkLocalUnicast() {
				continue // no container reaches it, and no correction changes it between nodes
			}
			p := &party{Party: verdict.Party{Addr: addr}, selection: selected, name: fmt.Sprintf("node %s (%s)", n.Name, addr), node: n.Name}
			all.nodes = append(all.nodes, p)
			all.addressesOf[n.Name] = append(all.addressesOf[n.Name], p)
		}
	}
}

func selectionOf(view fsm.View, labels policy.Labels, isAffected map[policy.Ref]bool) *selection {
	s := new(selection)
	for p := range view.Policies() {
		for i := range p.Policy.Specs {
			spec := &p.Policy.Specs[i]
			if spec.Selects(labels) {
				s.specs = append(s.specs, spec)
				s.affected = s.affected || isAffected[p.Policy.Ref]
			}
		}
	}
	s.cuts = cutsOf(s.specs)
	return s
}

// nodesFor returns the addresses of nodes with which an endpoint must be compared. Two twins on different nodes see each
// node as another one. So further twins need only their own node.
func (all *parties) nodesFor(e *party) []*party {
	if e.twins < 2 {
		return all.nodes
	}
	return all.addressesOf[e.node]
}

// outsideOf returns the world, and an address in each CIDR that the rules of a party name.
func (all *parties) outsideOf(p *party) []*party {
	none := new(selection)
	peers := []*party{{Party: verdict.Party{Identity: abi.IdentityWorld}, selection: none, name: "world"}}
	seen := map[netip.Prefix]bool{}
	for rule := range rulesOf(p.specs) {
		for _, peer := range rule.Peers {
			if !peer.CIDR.IsValid() || seen[peer.CIDR] {
				continue
			}
			seen[peer.CIDR] = true
			addr := peer.CIDR.Addr()
			if !peer.CIDR.IsSingleIP() {
				addr = addr.Next()
			}
			peers = append(peers, &party{Party: verdict.PartyAt(all.view, addr), selection: none, name: peer.CIDR.String()})
		}
	}
	return peers
}
