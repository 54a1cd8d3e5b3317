package webhook

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log/eventpb"
)

// maxAssertions is how many assertions get a warning of their own.
const maxAssertions = 2

// effectsOf returns what some objects would do to the assertions.
func effectsOf(view fsm.View, objects []*eventpb.Object, tunnelPort uint16) ([]assertion.Effect, error) {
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
	all := assertion.Compare(view, after.View(), tunnelPort)
	return slices.DeleteFunc(all, func(e assertion.Effect) bool { return len(e.Added) == 0 && !e.BecomesUnchecked() }), nil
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

func (w *warnings) ofAssertion(e assertion.Effect) string {
	isVisible := w.limit.Sees(e.Ref.Namespace, w.now.UnixNano())
	switch {
	case !isVisible && len(e.Added) > 0:
		return "this would violate an assertion " + foreign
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
	text := fmt.Sprintf("this would violate the assertion %s: %s", e.Ref, assertion.Describe(e.Set, &row))
	if len(e.Added) > 1 {
		text += ", and more"
	}
	return text
}
