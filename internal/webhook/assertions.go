package webhook

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// maxAssertions is how many assertions get a warning of their own.
const maxAssertions = 2

// effect is what a write would do to an assertion.
type effect struct {
	assertion.Effect
	// isUncertain says that its first violation is a denial which a recorded CNI may not enforce.
	isUncertain bool
}

// effectsOf returns what some objects would do to the assertions. cni returns nil unless the log is a recorder's.
func effectsOf(view fsm.View, objects []*eventpb.Object, tunnelPort uint16, cni func() *recorded.CNIProfile) (all []effect, _ error) {
	if !view.HasAssertions() {
		return nil, nil
	}
	var pods []fsm.EndpointRef
	for e := range view.AllEndpoints() {
		pods = append(pods, e.Ref)
	}
	after := view.Excerpt(pods, nil)
	if err := after.SimulateObjects(objects); err != nil {
		return nil, fmt.Errorf("assertions: %w", err)
	}
	for _, e := range assertion.Compare(view, after.View(), tunnelPort) {
		if len(e.Added) == 0 && !e.BecomesUnchecked() {
			continue
		}
		isDenial := len(e.Added) > 0 && e.Set.Expect == eventpb.AssertionSet_ALWAYS
		all = append(all, effect{e, isDenial && mayStayOpen(cni(), view, after.View(), e.Added[0].Link)})
	}
	return all, nil
}

// mayStayOpen reports whether a CNI, which may be nil, may not enforce the policies that a link has after a write.
func mayStayOpen(cni *recorded.CNIProfile, before, after fsm.View, link timeline.Link) bool {
	if cni == nil {
		return false
	}
	denials := cni.Denials(after, cni.Coverage(before))
	for e := range after.Endpoints() {
		for d, end := range [2]string{policy.Egress: link.From.Name, policy.Ingress: link.To.Name} {
			isOfEnd := end == e.Ref.String() || end == workload.NameOf(e.Ref.String())
			if isOfEnd && denials.Uncertain(after, e)[d] {
				return true
			}
		}
	}
	return false
}

// ofAssertions has a warning for each assertion that would be violated, or would no longer count as kept.
func (w *warnings) ofAssertions() (all []string) {
	for _, e := range w.assertions {
		if text := w.ofAssertion(e); !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	if more := len(all) - maxAssertions; more > 0 {
		return append(all[:maxAssertions], "this would also affect "+human.Plural(more, "more assertion"))
	}
	return all
}

func (w *warnings) ofAssertion(e effect) string {
	verb := "would"
	if e.isUncertain {
		verb = "may"
	}
	isVisible := w.limit.Sees(e.Ref.Namespace, w.now.UnixNano())
	switch {
	case !isVisible && len(e.Added) > 0:
		return "this " + verb + " violate an assertion " + foreign
	case !isVisible:
		return "an assertion " + foreign + " would no longer count as kept"
	case len(e.Added) == 0 && w.limit != nil:
		return fmt.Sprintf("the assertion %s would no longer count as kept", e.Ref)
	case len(e.Added) == 0:
		return fmt.Sprintf("the assertion %s would no longer count as kept: %s", e.Ref, e.Unchecked[0].Reason)
	}
	row := e.Added[0].Row
	for _, p := range []*timeline.Peer{&row.From, &row.To} {
		if p.Kind == timeline.Workload {
			p.Name = w.visible(p.Name)
		} else if p.ClusterWide && w.limit != nil {
			p.Name = foreign
		}
	}
	text := fmt.Sprintf("this %s violate the assertion %s: %s", verb, e.Ref, assertion.Describe(e.Set, &row))
	if len(e.Added) > 1 {
		text += ", and more"
	}
	return text
}
