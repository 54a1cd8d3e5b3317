package kubernetes

import (
	"encoding/json"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// rangesNote is a note of this follower about the podCIDRs of a Node.
type rangesNote struct {
	ranges []netip.Prefix
	after  log.Revision // it is in the log if its stream has a later revision
}

func podRanges(n *corev1.Node) (ranges []netip.Prefix) {
	for _, text := range n.Spec.PodCIDRs {
		if r, err := netip.ParsePrefix(text); err == nil { // the API server has checked them
			ranges = append(ranges, r.Masked())
		}
	}
	return ranges
}

// noteRanges returns a note if a Node has registered again with other ranges than its node uses, and else nil. The node
// then reads its Node. So no node needs a watch of its own.
func (f *Follower) noteRanges(view fsm.View, n *fsm.Node, given []netip.Prefix) *eventpb.Event {
	differs := slices.ContainsFunc(given, func(r netip.Prefix) bool {
		first := slices.IndexFunc(n.EndpointCIDRs, func(has netip.Prefix) bool { return has.Addr().Is4() == r.Addr().Is4() })
		return first >= 0 && n.EndpointCIDRs[first] != r
	})
	if !differs || !f.PodRanges {
		delete(f.noted, n.Name)
		return nil
	}
	stream := epoch.NoteRanges(n.Name)
	now := view.StreamRevision("note/" + stream)
	if last := f.noted[n.Name]; slices.Equal(last.ranges, given) && now > last.after {
		return nil
	}
	if f.noted == nil {
		f.noted = map[string]rangesNote{}
	}
	f.noted[n.Name] = rangesNote{given, now}
	text, _ := json.Marshal(map[string]any{"podCIDRs": given}) // prefixes always have a text
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: string(text)}}}
}
