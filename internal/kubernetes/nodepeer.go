package kubernetes

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// A selector of nodes matches all addresses in the status of a Node. The log's nodes have only those that are on
// their machines. The others belong to the world, so the follower adds them to the rule as ranges.

// outerNode is a Node with addresses that the log does not have, such as an ExternalIP behind NAT.
type outerNode struct {
	labels    map[string]string
	addresses []netip.Addr
}

// remoteNode is the label that fromNodes and toNodes require.
var remoteNode = policy.Label{Source: policy.SourceReserved, Key: string(policy.EntityRemoteNode)}

// outerFor is how long the follower uses the outer nodes that it has found.
const outerFor = time.Second

// statusAddresses returns the IP addresses in the status of a Node.
func statusAddresses(n *corev1.Node) (addresses []netip.Addr) {
	for _, text := range n.Status.Addresses {
		if a, err := netip.ParseAddr(text.Address); err == nil { // the others are names
			addresses = append(addresses, a.Unmap().WithZone(""))
		}
	}
	return addresses
}

// nodeRules yields the rules of a policy that select nodes as peers.
func nodeRules(set *eventpb.PolicySet) iter.Seq[*eventpb.Rule] {
	return func(yield func(*eventpb.Rule) bool) {
		for _, spec := range set.GetSpecs() {
			for _, rule := range slices.Concat(spec.Ingress, spec.Egress, spec.IngressDeny, spec.EgressDeny) {
				if slices.ContainsFunc(rule.Peers, func(p *eventpb.Peer) bool { return p.GetNodes() != nil }) && !yield(rule) {
					return
				}
			}
		}
	}
}

func hasNodePeers(set *eventpb.PolicySet) bool {
	for range nodeRules(set) {
		return true
	}
	return false
}

// findOuterNodes updates f.outer. If it changes, the policies with nodes as peers are compared with the log again.
func (f *Follower) findOuterNodes(sources []*source) {
	nodes := sourceNamed(sources, nodesName)
	if !nodes.ready() || time.Since(f.outerAt) < outerFor {
		return
	}
	same := f.outer != nil
	if !same {
		f.outer = map[string]outerNode{}
		nodes.dropFeed("outer")
	}
	view, changed := f.Log.View(), nodes.feed("outer")
	changed.followLog(view, fsm.ChangeNode)
	for name := range changed.take() {
		was, is := f.outer[name], outerNodeOf(view, name, nodes.wanted(name))
		same = same && maps.Equal(was.labels, is.labels) && slices.Equal(was.addresses, is.addresses)
		f.outer[name] = is
		if len(is.addresses) == 0 {
			delete(f.outer, name)
		}
	}
	f.outerAt = time.Now()
	if same {
		return
	}
	for _, s := range sources {
		s.eachIn(policiesOfNodes, func(name string, _ *desired) { s.dirty[name] = true })
	}
}

// outerNodeOf returns zero if the log has all addresses of a Node. w may be nil.
func outerNodeOf(view fsm.View, name string, w *desired) outerNode {
	if w == nil {
		return outerNode{}
	}
	addresses := w.addresses
	if n, ok := view.Node(name); ok && !n.Left {
		addresses = slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return slices.Contains(n.Addresses, a) })
	}
	if len(addresses) == 0 {
		return outerNode{}
	}
	return outerNode{w.event.GetNodeLabelled().Labels, addresses}
}

// withOuterNodes returns a policy in which each rule also has the addresses of the outer nodes that it selects.
func (f *Follower) withOuterNodes(set *eventpb.PolicySet) *eventpb.PolicySet {
	if len(f.outer) == 0 || !hasNodePeers(set) {
		return set
	}
	set = proto.CloneOf(set)
	for rule := range nodeRules(set) {
		var addresses []netip.Addr
		for _, peer := range rule.Peers {
			if peer.GetNodes() == nil {
				continue
			}
			selector, _ := policy.CompileSelector(peer.GetNodes()) // the parser has compiled it before
			for _, n := range f.outer {
				if selector.Matches(policy.NewLabels(append(policy.NodeLabels(0, n.labels), remoteNode)...)) {
					addresses = append(addresses, n.addresses...)
				}
			}
		}
		slices.SortFunc(addresses, netip.Addr.Compare)
		for _, a := range slices.Compact(addresses) {
			rule.Peers = append(rule.Peers, &eventpb.Peer{
				Peer: &eventpb.Peer_Cidr{Cidr: &eventpb.Cidr{Prefix: netip.PrefixFrom(a, a.BitLen()).String()}},
			})
		}
	}
	return set
}
