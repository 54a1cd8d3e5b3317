// Package recorded says what marks the log of a recorder, which follows a cluster whose network is not varve (ADR 137).
package recorded

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
)

// Node is the name of the recorder's own node. Its flow record has the flows of the whole cluster.
const Node = "recorder.varve.net"

// NoAgent is the setting of each node that a recorder has copied from Kubernetes.
const NoAgent = "agent=none"

// Streams of notes. The later one says whether the cluster has objects that varve cannot judge.
const (
	// NoteUnjudged has an object that names one of them for each key. A key says which connections it may touch: "" all,
	// and the name of a namespace those of its pods. Read it with [Touching].
	NoteUnjudged  = "kubernetes/unjudged"
	NoteAllJudged = "kubernetes/all-judged"
)

// AllNodesKey is the key of [NoteUnjudged] for the connections of all nodes.
const AllNodesKey = "node/*"

// NodeKey returns the key of [NoteUnjudged] for the connections of a node itself.
func NodeKey(name string) string { return "node/" + name }

// PodKey returns the key of [NoteUnjudged] for the connections of a pod.
func PodKey(ref fsm.EndpointRef) string { return "pod/" + ref.String() }

// ServiceKey returns the key of [NoteUnjudged] for the connections to a service.
func ServiceKey(ref fsm.ServiceRef) string { return "service/" + ref.String() }

// AddressKey returns the key of [NoteUnjudged] for the connections of an address whose owner the log may lack.
func AddressKey(a netip.Addr) string { return "address/" + a.String() }

// End is the source or the destination of a connection. Set the fields that are known. The log need not have them.
type End struct {
	Pod     fsm.EndpointRef
	Node    string
	Service fsm.ServiceRef
	Addr    netip.Addr
}

// Touching returns the object in the content of a [NoteUnjudged] that may touch the connections of an end; else "".
func Touching(view fsm.View, unjudged map[string]string, e End) string {
	var keys []string
	if e.Addr.IsValid() {
		keys = append(keys, AddressKey(e.Addr))
		if pod, ok := view.EndpointAt(e.Addr); ok {
			e.Pod = cmp.Or(e.Pod, pod.Ref)
		}
		if n, ok := view.NodeWithAddress(e.Addr); ok {
			e.Node = cmp.Or(e.Node, n.Name)
		}
	}
	if e.Pod.Name != "" {
		keys = append(keys, PodKey(e.Pod), e.Pod.Namespace)
	}
	if e.Node != "" {
		keys = append(keys, NodeKey(e.Node), AllNodesKey)
	}
	if e.Service.Name != "" {
		keys = append(keys, ServiceKey(e.Service))
	}
	for _, key := range keys {
		if what := unjudged[key]; what != "" {
			return what
		}
	}
	return unjudged[""]
}

// NoteResumed is the stream of the notes that end a time in which the recorder did not follow its cluster.
const NoteResumed = "kubernetes/resumed"

// BeforeTheLog is the earliest time, in Unix nanoseconds, of what a recorder has found at its first start.
const BeforeTheLog = 1

// Log reports whether a View is one of a recorder's log.
func Log(view fsm.View) bool {
	_, ok := view.Node(Node)
	return ok
}

// LacksAgent reports whether a recorder has copied a node from Kubernetes.
func LacksAgent(n *fsm.Node) bool { return slices.Contains(n.Settings, NoAgent) }

// Present has the nodes on which varve runs now.
var Present = index.Nodes(func(n *fsm.Node) bool { return !LacksAgent(n) })

// Members yields the nodes on which varve runs, or has run.
func Members(view fsm.View) iter.Seq[*fsm.Node] {
	return func(yield func(*fsm.Node) bool) {
		for n := range view.Nodes() {
			if !LacksAgent(n) && !yield(n) {
				return
			}
		}
	}
}

// HasUnjudged reports whether the cluster has objects that varve cannot judge.
func HasUnjudged(view fsm.View) bool {
	return view.StreamRevision("note/"+NoteUnjudged) > view.StreamRevision("note/"+NoteAllJudged)
}

// HostLabel has the [HostValue] of a pod in the host's network. Such a pod is a workload without an endpoint.
const HostLabel = "in.varve.net/host"

// HostValue stands for a node, whose name may be too long for a label.
func HostValue(node string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(node))) }

// HostOf returns the node whose network a pod uses, or "".
func HostOf(view fsm.View, pod fsm.EndpointRef) string {
	w, ok := view.Workload(pod)
	if !ok || w.Labels[HostLabel] == "" {
		return ""
	}
	for n := range view.Nodes() {
		if HostValue(n.Name) == w.Labels[HostLabel] {
			return n.Name
		}
	}
	return ""
}
