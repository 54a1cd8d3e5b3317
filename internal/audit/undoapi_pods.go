package audit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/kit/objectpatch"
	"github.com/varve-net/varve/internal/kit/threeway"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
)

// addPods adds the steps that undo some events of pods. The oldest event must come first.
func (u *undoing) addPods(ctx context.Context, events []Event) error {
	var patches []*varvev1.KubernetesPatch
	var undone []log.Revision
	for _, e := range slices.Backward(events) {
		c, later, err := u.podChange(ctx, e)
		if err != nil {
			return err
		}
		if slices.Contains(undone, c.Revision) {
			continue // a workload-set and the event of its endpoint are one change
		}
		undone = append(undone, c.Revision)
		was := u.state.View()
		if err := u.checkPods(ctx, was, c, later); err != nil {
			return err
		}
		if err := u.state.Undo(c); err != nil {
			return fmt.Errorf("%w: the log would not take the result: %w", restore.ErrRefused, err)
		}
		u.namespaces[c.Pod.Ref.Namespace] = true
		patches = append(podPatches(was, u.state.View(), c, e), patches...)
	}
	u.plan.KubernetesPatches = append(u.plan.KubernetesPatches, patches...)
	u.addEndpoints(patches)
	return nil
}

// podChange returns what an event has done to a pod, and the later changes of its workload. A new pod differs from those
// before it, which may have ended long ago. So the search goes back in spans that grow.
func (u *undoing) podChange(ctx context.Context, e Event) (found *trial.Change, later []*trial.Change, err error) {
	ref := fsm.ParseEndpointRef(subjectOf(e.Stream))
	oldest := u.Past.Oldest()
	for span := log.Revision(1); ; span *= spanGrowth * spanGrowth {
		from := max(oldest, e.Revision-min(e.Revision, span))
		changes, known, err := u.workloadChanges(ctx, ref, from, e.Revision)
		if err != nil {
			return nil, nil, err
		}
		i := slices.IndexFunc(changes, func(c *trial.Change) bool { return c.Pod.Ref == ref && c.Revision >= e.Revision })
		// The node of a pod follows a workload-set with an event of its own.
		if i >= 0 && (changes[i].Revision == e.Revision || isFollowUp(changes[i], e)) {
			return changes[i], changes[i+1:], nil
		}
		if known || from == oldest {
			return nil, nil, fmt.Errorf("%w: revision %d is %s of %s, and has changed no labels, ports or service account; "+
				"`varve audit why` names the revision that has broken a connection", restore.ErrRefused, e.Revision, e.Kind, e.Stream)
		}
	}
}

func isFollowUp(c *trial.Change, e Event) bool {
	w, ok := c.Is.Workload(c.Pod.Ref)
	return e.Kind == log.KindWorkloadSet && ok && w.Revision == e.Revision
}

// workloadChanges returns the changes of a pod's workload after a revision. known says that it had a pod between that
// revision and another one.
func (u *undoing) workloadChanges(
	ctx context.Context, pod fsm.EndpointRef, after, before log.Revision,
) (changes []*trial.Change, known bool, err error) {
	view, err := u.Past.View(ctx, after)
	if err != nil {
		return nil, false, err
	}
	lineage := trial.Lineage(pod)
	var refs []fsm.EndpointRef
	for e := range view.EndpointsIn(pod.Namespace) {
		if trial.Lineage(e.Ref) == lineage {
			refs = append(refs, e.Ref)
		}
	}
	known = len(refs) > 0
	h := trial.NewHistory(view.Excerpt(append(refs, pod), nil), func(string) bool { return false })
	err = u.Past.Read(ctx, after+1, u.now.Revision(), func(r log.Record) error {
		topic, name, _ := strings.Cut(string(log.PeekStream(r.Event)), "/")
		switch {
		case topic == "endpoint" && trial.Lineage(fsm.ParseEndpointRef(name)) == lineage:
			known = known || (r.Revision < before && log.PeekKind(r.Event) == log.KindEndpointCreated)
		case topic != "node" && topic != "namespace" && topic != "cluster":
			return nil
		}
		r.Event = slices.Clone(r.Event)
		return h.Add(&r)
	})
	h.MarkInherited(u.now)
	return slices.DeleteFunc(h.Changes, func(c *trial.Change) bool { return c.Pod == nil }), known, err
}

// checkPods refuses a change whose pods are gone, or have got a third value since.
func (u *undoing) checkPods(ctx context.Context, view fsm.View, c *trial.Change, later []*trial.Change) error {
	pods := c.Carriers(view)
	if len(pods) == 0 {
		return fmt.Errorf("%w: revision %d has changed %s, which does not exist any more", restore.ErrRefused, c.Revision, c.Pod.Ref)
	}
	for _, e := range pods {
		_, conflicts := threeway.Merge(trial.Traits(e), c.Pod.After, c.Pod.Before)
		if len(conflicts) == 0 {
			continue
		}
		since := ""
		for _, other := range later {
			if _, again := threeway.Merge(other.Pod.After, c.Pod.After, c.Pod.Before); since == "" && len(again) > 0 {
				event, err := u.event(ctx, other.Revision)
				if err != nil {
					return err
				}
				since = fmt.Sprintf(", at revision %d by %s; undo that too", other.Revision, author.Text(event.Actor))
			}
		}
		return fmt.Errorf("%w: %s of %s has changed since%s", restore.ErrRefused, strings.TrimPrefix(conflicts[0], "."), e.Ref, since)
	}
	return nil
}

// podPatches returns the patches that give the pods of Kubernetes their traits in one View instead of another.
func podPatches(was, is fsm.View, c *trial.Change, e Event) (patches []*varvev1.KubernetesPatch) {
	for _, pod := range c.Carriers(was) {
		next, _ := is.Endpoint(pod.Ref) // no undo removes one
		if !trial.Orchestrated(was, pod) || proto.Equal(trial.Traits(pod), trial.Traits(next)) {
			continue
		}
		patch := &varvev1.KubernetesPatch{
			Stream:     endpointStreams + pod.Ref.String(),
			ApiVersion: "v1",
			Kind:       "Pod",
			Namespace:  pod.Ref.Namespace,
			Name:       pod.Ref.Name,
			Exists:     true,
			Uid:        pod.WorkloadUID,
			Actor:      e.Actor,
			TimeUnixNs: e.TimeNS,
		}
		write := objectpatch.NewWrite(objectpatch.Labelled(c.Pod.Before.Labels), objectpatch.Labelled(c.Pod.After.Labels))
		if write != nil {
			patch.Writes = []*eventpb.ObjectWrite{write}
		}
		if c.Pod.OfTemplate {
			patch.TemplateBefore, patch.TemplateAfter = c.Pod.Before, c.Pod.After
			return []*varvev1.KubernetesPatch{patch} // one pod leads to the template
		}
		if len(patch.Writes) > 0 {
			patches = append(patches, patch)
		}
	}
	return patches
}

// addEndpoints adds the changes of endpoints that the patches do not make, and says which nothing makes.
func (u *undoing) addEndpoints(patches []*varvev1.KubernetesPatch) {
	for want := range u.state.View().Endpoints() {
		have, ok := u.now.Endpoint(want.Ref)
		if !ok || !u.namespaces[want.Ref.Namespace] || proto.Equal(trial.Traits(have), trial.Traits(want)) {
			continue
		}
		stream := endpointStreams + want.Ref.String()
		step := &varvev1.EndpointUndo{Namespace: want.Ref.Namespace, Name: want.Ref.Name}
		reached := trial.Traits(have)
		if have.AuditMode != want.AuditMode {
			step.PolicyAuditMode, reached.PolicyAuditMode = &want.AuditMode, want.AuditMode
		}
		if !trial.Orchestrated(u.now, have) {
			step.Set, step.Remove = labelChanges(have.Labels, want.Labels)
			reached.Labels = want.Labels
		}
		if !proto.Equal(reached, trial.Traits(have)) {
			u.plan.Endpoints = append(u.plan.Endpoints, step)
			u.plan.Diff += restore.DiffFields(stream, trial.Traits(have), reached)
		}
		getsNewPods := slices.ContainsFunc(patches, func(p *varvev1.KubernetesPatch) bool {
			return p.TemplateAfter != nil && trial.Lineage(fsm.EndpointRef{Namespace: p.Namespace, Name: p.Name}) == trial.Lineage(want.Ref)
		})
		if !getsNewPods && (have.ServiceAccount != want.ServiceAccount || !slices.Equal(have.NamedPorts, want.NamedPorts)) {
			const reason = "only a new pod gets the earlier ports and service account; create it again with these"
			u.plan.LeftOut = append(u.plan.LeftOut, &varvev1.LeftOutStream{Stream: stream, Reason: reason})
		}
	}
}

func labelChanges(have, want map[string]string) (set map[string]string, remove []string) {
	set = maps.Clone(want)
	for _, key := range slices.Sorted(maps.Keys(have)) {
		switch value, stays := want[key]; {
		case !stays:
			remove = append(remove, key)
		case value == have[key]:
			delete(set, key)
		}
	}
	return set, remove
}
