package verdict

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// client says where a client is. That decides which node chooses its backend, and by which rules.
type client struct {
	scope abi.ServiceScope
	node  *fsm.Node // its own; nil if it is outside, or if the question does not say
}

func (r resolver) clientOf(p Party) client {
	switch {
	case p.Endpoint != nil && p.Endpoint.Cluster() != "", p.Node != nil && p.Node.Cluster() != "":
		return client{scope: abi.ScopeInside}
	case p.Endpoint != nil:
		n, _ := r.view.Node(p.Endpoint.Node)
		return client{abi.ScopeInside, n}
	case p.Node != nil:
		return client{abi.ScopeInside, p.Node}
	case p.Addr.IsValid():
		if n := nodeAt(r.view, p.Addr, nil); n != nil {
			return client{abi.ScopeInside, n}
		}
	case p.Identity != abi.IdentityWorld && p.Identity != abi.IdentityWorldIPv4 && p.Identity != abi.IdentityWorldIPv6:
		return client{scope: abi.ScopeInside}
	}
	return client{scope: abi.ScopeOutside}
}

// nodeAt returns the node of this cluster that has an address, or nil. Several nodes may have the same local address.
// Then the client's own node comes first; it may be nil.
func nodeAt(view fsm.View, a netip.Addr, own *fsm.Node) (found *fsm.Node) {
	if own != nil && hasAddress(own, a) {
		return own
	}
	for n := range view.Nodes() {
		if hasAddress(n, a) && (found == nil || n.Revision > found.Revision) {
			found = n
		}
	}
	return found
}

// frontendAt finds the frontend at an address, as frontend_find() in bpf/include/nat/service.h does. node has the address;
// it may be nil.
func (r resolver) frontendAt(addr netip.Addr, q Question, node *fsm.Node) (*fsm.Service, fsm.Frontend, bool) {
	x, _, ok := r.view.ServiceAt(addr, q.Port, q.Protocol)
	if addr.IsUnspecified() {
		ok = false
	} else if !ok && node != nil {
		addr = unspecified(addr)
		x, _, ok = r.view.ServiceAt(addr, q.Port, q.Protocol)
	}
	if ok {
		for _, f := range r.view.Frontends(x) {
			if f.Addr == addr && f.Port == q.Port && f.Protocol == q.Protocol {
				return x, f, true
			}
		}
	}
	return nil, fsm.Frontend{}, false
}

// entry says at which nodes a client's packets to a frontend arrive.
type entry struct {
	nodes []*fsm.Node
	// unannounced says why no node attracts the packets; "" if one does, or if that is not varve's job. If it is set, nodes
	// are those that would serve the packets if they came.
	unannounced string
	// assumed says that something outside the log must lead the packets to the nodes.
	assumed  bool
	evidence []Evidence
}

// entryOf finds the nodes that choose a backend for a client. q.To.Addr is what the client dials, if it is known.
func (r resolver) entryOf(q Question, x *fsm.Service, c client, f fsm.Frontend) entry {
	if c.node != nil {
		return entry{nodes: []*fsm.Node{c.node}}
	}
	addr := f.Addr
	if f.Kind == fsm.FrontendNode {
		addr = q.To.Addr
	}
	if n := nodeAt(r.view, addr, nil); n != nil && c.scope == abi.ScopeOutside {
		return entry{nodes: []*fsm.Node{n}}
	}
	var e entry
	if c.scope == abi.ScopeOutside && f.Kind != fsm.FrontendNode && !r.atAnyNode {
		e = r.announcers(q, x, f)
		if len(e.nodes) > 0 {
			return e
		}
	}
	for n := range r.view.Nodes() {
		if !n.Left {
			e.nodes = append(e.nodes, n)
		}
	}
	return e
}

// announcers finds the nodes that announce the address of a frontend by ARP, NDP or BGP.
func (r resolver) announcers(q Question, x *fsm.Service, f fsm.Frontend) (e entry) {
	owner, owned := r.view.Announcer(f.Addr)
	if owned {
		if n, ok := r.view.Node(owner.Node); ok && projections.L2InterfacesOf(r.view, n, f.Addr).ID != 0 {
			e.nodes = append(e.nodes, n)
			e.evidence = append(e.evidence, Evidence{owner.Revision, fmt.Sprintf("node %s gets to announce %s", n.Name, f.Addr)})
		}
	}
	policies := r.view.L2Policies(x, f.Addr)
	for _, p := range policies {
		e.evidence = append(e.evidence, Evidence{p.Revision, fmt.Sprintf("%s selects %s", p, f.Addr)})
	}
	if q.Lookups != nil {
		for _, n := range q.Lookups.Advertisers(r.view, x, f.Addr) {
			if !slices.Contains(e.nodes, n) {
				e.nodes = append(e.nodes, n)
			}
		}
	}
	var withheld []string
	if q.Lookups != nil && len(e.nodes) == 0 {
		reasons := q.Lookups.Withheld(r.view, x, f.Addr)
		for _, node := range slices.Sorted(maps.Keys(reasons)) {
			withheld = append(withheld, reasons[node])
			if found := r.view.Condition(node); found.Revision != 0 {
				e.evidence = append(e.evidence, Evidence{found.Revision, reasons[node]})
			}
		}
	}
	_, pooled := x.Pooled(f.Addr)
	switch {
	case len(e.nodes) > 0:
	case len(policies) > 0:
		e.unannounced = fmt.Sprintf("%s selects it, but none of its nodes owns the address", policies[0])
	case len(withheld) > 0:
		e.unannounced = "a BGP advertisement covers it, but " + list(withheld)
	case pooled || owned:
		e.unannounced = "neither an L2 policy nor a BGP advertisement covers it"
	default:
		e.assumed = true
	}
	return e
}
