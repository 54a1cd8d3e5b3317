// Package traffic prepares the flow record of a node for people. It shows workloads instead
// of pods, and names instead of addresses, and it says since when a connection is refused.
package traffic

import (
	"cmp"
	"net/netip"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Kind says what a Party is.
type Kind uint8

// The kinds have the same numbers as in the API.
const (
	Workload Kind = 1 // "shop/web"
	Name     Kind = 2 // a DNS name that a workload asked for
	Outside  Kind = 3 // any other party outside: "world"
	Node     Kind = 4 // "node one"
)

// Party is the source or the destination of an Edge.
type Party struct {
	Name string
	Kind Kind
}

// Names resolves addresses with one or more Views.
type Names struct {
	node  string // the node of the flow record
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
	n := &Names{node: node, nodes: map[netip.Addr]string{}, asked: map[question]string{}}
	for _, view := range views {
		for node := range view.Nodes() {
			for _, a := range node.Addresses {
				n.nodes[a] = cmp.Or(n.nodes[a], node.Name)
			}
		}
		for name := range view.Names() {
			from := flows.Workload(name.Endpoint.String())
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

// Ends returns the parties of a flow.
func (n *Names) Ends(k *flows.Key) (from, to Party) {
	return n.party(k.SrcName, k.Src, k.SrcIdentity, ""), n.party(k.DstName, k.Dst, k.DstIdentity, flows.Workload(k.SrcName))
}

// LinkEnds returns the parties of a link. The addresses of callers from outside are not
// known, so they are all "world".
func (n *Names) LinkEnds(l flows.Link) (from, to Party) {
	from, to = Party{l.From, Workload}, Party{l.To, Workload}
	if l.From == "" {
		from = n.outside(l.Caller)
	}
	if l.To == "" {
		to = n.party("", l.Peer, l.Called, l.From)
	}
	return from, to
}

func (n *Names) party(pod string, addr netip.Addr, identity uint32, asker string) Party {
	if pod != "" {
		return Party{flows.Workload(pod), Workload}
	}
	if node := n.nodes[addr]; node != "" {
		return Party{"node " + node, Node}
	}
	if name := n.asked[question{asker, addr}]; asker != "" && name != "" {
		return Party{name, Name}
	}
	return n.outside(identity)
}

// outside names a party with a reserved identity.
func (n *Names) outside(identity uint32) Party {
	labels := policy.ReservedLabels(identity)
	switch {
	case len(labels) == 0 || strings.HasPrefix(labels[0].Key, "world"):
		return Party{"world", Outside}
	case labels[0].Key == "host":
		return Party{"node " + n.node, Node}
	default:
		return Party{labels[0].Key, Outside}
	}
}
