package flows

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// PartyKind says what a Party is.
type PartyKind uint8

// The kinds have the same numbers as in the API.
const (
	PartyWorkload PartyKind = 1 // "shop/web"
	PartyName     PartyKind = 2 // a DNS name that a workload asked for
	PartyOutside  PartyKind = 3 // any other party outside: "world"
	PartyNode     PartyKind = 4 // "node one"
	partyService  PartyKind = 5 // "service shop/web"
)

// Party is the source or the destination of an Edge.
type Party struct {
	Name string
	Kind PartyKind
}

// Names resolves addresses with one or more Views.
type Names struct {
	// LookedUp, if set, returns the DNS name by which a pod of a workload knew an address at a time, or "". With it a
	// destination keeps a name that the Views do not have any more. pod is "" if it is not known. See [Names.At].
	LookedUp func(workload, pod string, addr netip.Addr, ns int64) string
	// Deleted, if set, returns the service that had an address last.
	Deleted func(addr netip.Addr) (fsm.ServiceRef, bool)

	atNS  int64  // the time for LookedUp; 0: none
	node  string // the node of the flow record
	views []fsm.View
	nodes map[netip.Addr]string
	// asked contains the DNS name that a workload resolved to an address.
	asked map[question]string
}

type question struct {
	workload string
	addr     netip.Addr
}

// NewNames returns the names of all views. If views disagree, the first one counts.
func NewNames(node string, views ...fsm.View) *Names {
	n := &Names{node: node, views: views, nodes: map[netip.Addr]string{}, asked: map[question]string{}}
	for _, view := range views {
		for node := range view.Nodes() {
			for _, a := range node.Addresses {
				n.nodes[a] = cmp.Or(n.nodes[a], node.Name)
			}
		}
		for name := range view.Names() {
			from := workload.NameOf(name.Endpoint.String())
			for _, a := range name.Addresses {
				q, text := question{from, a.Addr}, strings.TrimSuffix(name.Name, ".")
				// If an address has several names, always use the same one, whoever asked
				// last.
				if known := n.asked[q]; known == "" || text < known {
					n.asked[q] = text
				}
			}
		}
	}
	return n
}

// At returns the names for a flow that was seen at a time.
func (n *Names) At(ns int64) *Names {
	at := *n
	at.atNS = ns
	return &at
}

// Ends returns the parties of a flow.
func (n *Names) Ends(k *Key) (from, to Party) {
	l := k.Link()
	from, to = Party{l.From, PartyWorkload}, n.destination(l, k.SrcName)
	if l.From != "" {
		return from, to
	}
	if node := n.nodes[k.Src]; node != "" {
		return Party{"node " + node, PartyNode}, to
	}
	return n.outside(l.Caller), to
}

// RowEnds returns the parties of a flow at its time. A row of a summary does not get the name of one of its addresses.
func (n *Names) RowEnds(f *Flow) (from, to Party) {
	from, to = n.At(f.LastNS).Ends(&f.Key)
	if f.SrcName == "" && f.Spread.Varies&VariesSrc != 0 {
		from = n.outside(f.SrcIdentity)
	}
	if f.DstName != "" || f.Spread.Varies&(VariesDst|VariesNames) == 0 {
		return from, to
	}
	if len(f.DstNames) > 0 && f.Spread.Varies&VariesNames == 0 {
		return from, Party{strings.TrimSuffix(f.DstNames[0], "."), PartyName}
	}
	return from, n.outside(f.DstIdentity)
}

// LinkEnds returns the parties of a link. The addresses of callers from outside are not
// known, so they are all "world".
func (n *Names) LinkEnds(l Link) (from, to Party) {
	if l.From == "" {
		return n.outside(l.Caller), n.destination(l, "")
	}
	return Party{l.From, PartyWorkload}, n.destination(l, "")
}

// destination names what the client of a link has dialled. pod is the client, if it is known.
func (n *Names) destination(l Link, pod string) Party {
	if l.To != "" {
		return Party{l.To, PartyWorkload}
	}
	if node := n.nodes[l.Peer]; node != "" {
		return Party{"node " + node, PartyNode}
	}
	name := n.asked[question{l.From, l.Peer}]
	if n.LookedUp != nil && n.atNS != 0 {
		name = cmp.Or(n.LookedUp(l.From, pod, l.Peer, n.atNS), name)
	}
	if name != "" {
		return Party{name, PartyName}
	}
	// A flow has the address of a service only if it got no backend.
	for _, view := range n.views {
		if x, _, ok := view.ServiceAt(l.Peer, l.Port, l.Protocol); ok {
			return Party{"service " + x.Ref.String(), partyService}
		}
		for _, x := range view.ServicesWithAddress(l.Peer) { // it lacks the port
			if !slices.Contains(x.ExternalIPs, l.Peer) {
				return Party{"service " + x.Ref.String(), partyService}
			}
		}
	}
	if n.Deleted != nil {
		if ref, ok := n.Deleted(l.Peer); ok {
			return Party{"service " + ref.String(), partyService}
		}
	}
	return n.outside(l.Called)
}

// outside names a party with a reserved identity.
func (n *Names) outside(identity uint32) Party {
	labels := policy.ReservedLabels(identity)
	switch {
	case len(labels) == 0 || strings.HasPrefix(labels[0].Key, "world"):
		return Party{"world", PartyOutside}
	case labels[0].Key == "host" && n.node != recorded.Node:
		return Party{"node " + n.node, PartyNode}
	default:
		return Party{labels[0].Key, PartyOutside}
	}
}

// Node returns the node of the flow record.
func (n *Names) Node() string { return n.node }
