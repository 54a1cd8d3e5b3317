package kubernetes

import (
	"encoding/json"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// No agent watches its own Node. It sees the labels in the log. If anything else differs from what the agent has said about
// itself, the follower appends a note, and the agent reads its Node again.

// sentNote is the last note of this follower in a stream.
type sentNote struct {
	text  string
	after log.Revision // it is in the log if its stream has a later revision
}

func podRanges(n *corev1.Node) (ranges []netip.Prefix) {
	for _, text := range n.Spec.PodCIDRs {
		if r, err := netip.ParsePrefix(text); err == nil { // the API server has checked them
			ranges = append(ranges, r.Masked())
		}
	}
	return ranges
}

// noteForAgent returns the next note for the agent of a node, or nil.
func (f *Follower) noteForAgent(view fsm.View, n *fsm.Node, w *desired) *eventpb.Event {
	if recorded.LacksAgent(n) {
		return nil
	}
	if !w.awaitsNetwork {
		delete(f.joining, n.Name)
	}
	if e := f.noteOnce(view, epoch.NoteRanges(n.Name), f.rangeDifferences(n, w)); e != nil {
		return e
	}
	return f.noteOnce(view, epoch.NoteNode(n.Name), f.nodeDifferences(n, w))
}

// rangeDifferences has the podCIDRs of a Node that has registered again with other ranges than its node uses.
func (f *Follower) rangeDifferences(n *fsm.Node, w *desired) map[string]any {
	differs := slices.ContainsFunc(w.ranges, func(r netip.Prefix) bool {
		own := firstRange(n, r.Addr())
		return own.IsValid() && own != r
	})
	if !differs || !f.PodRanges {
		return nil
	}
	return map[string]any{"podCIDRs": w.ranges}
}

// nodeDifferences has the other fields of a Node that its agent has not acted on.
func (f *Follower) nodeDifferences(n *fsm.Node, w *desired) map[string]any {
	differences := map[string]any{}
	peer, err := netip.ParseAddrPort(n.PeerAddress) // it fails if the node has no port, or if a setting gives a host name
	if err == nil && len(w.internal) > 0 && w.internal[0] != peer.Addr() {
		differences["internalIP"] = w.internal[0]
	}
	for _, r := range w.ranges {
		if f.AllowsFamily != nil && f.AllowsFamily(r.Addr()) && !firstRange(n, r.Addr()).IsValid() {
			differences["podCIDRs"] = w.ranges
		}
	}
	if w.awaitsNetwork && !f.joining[n.Name] {
		differences["networkReady"] = false
	}
	return differences
}

// firstRange returns a node's first range in the IP family of an address, or the zero Prefix.
func firstRange(n *fsm.Node, family netip.Addr) netip.Prefix {
	for _, r := range n.EndpointCIDRs {
		if r.Addr().Is4() == family.Is4() {
			return r
		}
	}
	return netip.Prefix{}
}

// noteOnce returns a note with some differences. It returns nil if there are none, or if this follower has noted them already.
func (f *Follower) noteOnce(view fsm.View, stream string, differences map[string]any) *eventpb.Event {
	if len(differences) == 0 {
		delete(f.noted, stream)
		return nil
	}
	text, _ := json.Marshal(differences) // addresses and prefixes always have a text
	now := view.StreamRevision("note/" + stream)
	if last := f.noted[stream]; last.text == string(text) && now > last.after {
		return nil
	}
	if f.noted == nil {
		f.noted = map[string]sentNote{}
	}
	f.noted[stream] = sentNote{string(text), now}
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: string(text)}}}
}

// awaitJoin remembers that a Node has no running agent yet. An agent that starts needs no note to say that the network is ready.
func (f *Follower) awaitJoin(node string) {
	if f.joining == nil {
		f.joining = map[string]bool{}
	}
	f.joining[node] = true
}

// forgetNotes is for a Node that was deleted. It may register again.
func (f *Follower) forgetNotes(node string) {
	delete(f.joining, node)
	delete(f.noted, epoch.NoteRanges(node))
	delete(f.noted, epoch.NoteNode(node))
}
