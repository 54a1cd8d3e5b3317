package projections

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// SubjectID is the key of the subject in the tables of [BuildAmong].
const SubjectID = 1

// Workload is what policies see of an endpoint, or of another peer that is not in the world.
type Workload struct {
	Identity *fsm.Identity   // only the ID, if it is a reserved one
	Ports    []fsm.NamedPort // sorted by name, protocol
	// Within has the address of a peer. Only networks that contain all of it match the peer.
	Within netip.Prefix
	// Node is set for a peer that is a node.
	Node *fsm.Node
	// L7NeedsIsolation is set for a subject in a cluster that has [fsm.CorrectionL7WithoutIsolation].
	L7NeedsIsolation bool
}

// BuildAmong is [BuildEndpoint] without a View, for a cluster that has only the subject and some peers. Its cost does
// not depend on the size of any real cluster. The policies must be resolved and sorted, as in a View. All corrections hold.
//
// If subject is nil, it is [BuildHost] for the node. numbers has the [Question.Peer] of each peer.
func BuildAmong(node *fsm.Node, policies []*fsm.Policy, subject *Workload, peers []Workload) (t *Tables, numbers []uint64, err error) {
	f := input{nodes: []*fsm.Node{node}, policies: policies, rangesOnly: true, meshed: true, exact: exactPeers{on: true}}
	f.subject = func(e *fsm.Endpoint, _ *fsm.Identity) bool { return (e.ID == HostID) == (subject == nil) }
	if subject != nil {
		f.cluster, _ = subject.Identity.Labels.Get(policy.SourceK8s, policy.KeyCluster) // rules of tiers name it for all pods
		f.l7NeedsIsolation = subject.L7NeedsIsolation
		f.identity = func(uint32) (*fsm.Identity, bool) { return subject.Identity, true }
		f.endpoints = []*fsm.Endpoint{{Node: node.Name, ID: SubjectID, Identity: subject.Identity.ID, NamedPorts: subject.Ports}}
	}
	ids, marker := newIDs(f.cluster), markerOf(policies, f.exact)
	for _, p := range peers {
		v := variant{identity: p.Identity, ports: p.Ports, marks: marker.of(p.Within)}
		if p.Node != nil {
			v.marks = marker.ofNode(p.Node, p.Identity.ID, p.Within)
		}
		if p.Identity.ID < abi.IdentityFirstDynamic {
			v.identity = nil
		}
		v.number = ids.markedPeer(p.Identity.ID, v.ports, v.marks)
		numbers = append(numbers, v.number)
		if v.identity != nil || len(v.marks) > 0 {
			f.variants = append(f.variants, v)
		}
	}
	t, err = whole(build(f, node.Name))
	return t, numbers, err
}
