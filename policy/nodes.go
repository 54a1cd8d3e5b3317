package policy

import (
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// sourceNode is Cilium's source for the labels of a Node.
const sourceNode = "node"

// NodeLabels returns what [Peer.Nodes] sees of a node: its labels, and those of its reserved identity.
func NodeLabels(identity uint32, labels map[string]string) Labels {
	all := slices.Clone(ReservedLabels(identity))
	//purity:ordered NewLabels sorts
	for k, v := range labels {
		all = append(all, Label{SourceK8s, k, v})
	}
	return NewLabels(all...)
}

func nodesPeer(ts terms) *eventpb.Peer {
	return &eventpb.Peer{Peer: &eventpb.Peer_Nodes{Nodes: ts.pb()}}
}

// ciliumNodesPeer reads an entry of fromNodes or toNodes. As in Cilium, it never selects the subject's own node.
func (w *walker) ciliumNodesPeer(v *value, path string) *eventpb.Peer {
	ts, ok := w.selector(v, path, func(key string) (source, rest, problem string) {
		source, rest, problem = ciliumKey(key)
		if source == sourceNode {
			source = SourceK8s
		}
		return source, rest, problem
	})
	if !ok {
		return nil
	}
	if i := slices.IndexFunc(ts, func(t term) bool { return t.key == KeyCluster }); i >= 0 {
		w.unsupported(ts[i].line, ts[i].path, "a cluster is not supported here: only the nodes of this one have labels",
			"remove it, or name their addresses as ranges")
		return nil
	}
	return nodesPeer(append(ts, term{source: SourceReserved, key: string(EntityRemoteNode), op: eventpb.Requirement_EXISTS}))
}
