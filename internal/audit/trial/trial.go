// Package trial undoes changes in a copy of a state, and finds the fewest whose undoing helps (ADR 107).
package trial

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/threeway"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Change is what one event has done to things that people choose.
type Change struct {
	Revision log.Revision
	TimeNS   int64
	// Objects lead from the values that the event has left to the earlier ones.
	Objects []restore.Change
	// OfRestore says that the event is a restore or a revert of several objects. Each has a Change of its own.
	OfRestore bool
	// Was and Is are the excerpts before and after the event. Only the newest changes of a History have them.
	Was, Is fsm.View
	// Pod is set if the event has given a workload other labels, ports or another service account.
	Pod *PodChange
	// Node is set if it has given a node other settings or labels.
	Node *NodeChange
	// Settings is set if it has changed the settings of all policies.
	Settings *SettingsChange
	// Policy is set if the one object is a policy.
	Policy *PolicyChange
	// Harmless says that the change of the policy cannot change the outcome. [JoinRuns] sets it.
	Harmless bool

	edits []*Change // of a run, the newest first
}

// PolicyChange has two versions of a policy. A version is nil if the policy does not exist.
type PolicyChange struct {
	Ref           policy.Ref
	Cluster       string
	After, Before *policy.Policy
}

// IsManual reports whether only a restart of agents undoes the change.
func (c *Change) IsManual() bool {
	return c.Settings != nil || (c.Node != nil && !c.Node.ByOrchestrator)
}

// Replaced returns the pods that the change begins to replace. In a later View, these include new pods with the old traits,
// since a workload may grow during its rollout. c may be nil.
func (c *Change) Replaced(later fsm.View) []fsm.EndpointRef {
	if c == nil || c.Pod == nil || len(c.Pod.Replaces) == 0 {
		return nil
	}
	all := slices.Clone(c.Pod.Replaces)
	for _, e := range c.Carriers(later) {
		if now := Traits(e); proto.Equal(now, threeway.Without(now, c.Pod.After, c.Pod.Before)) {
			all = append(all, e.Ref)
		}
	}
	return all
}

// PodChange is a change of an endpoint, or the first endpoint of a workload that differs from the earlier ones.
type PodChange struct {
	Ref           fsm.EndpointRef
	After, Before *eventpb.EndpointUpdated
	// Inherited says that later endpoints of the workload may have got After from this one: it has begun a rollout, or it is gone.
	Inherited bool
	// OfTemplate says that Kubernetes has created the pod for a workload, so the change is in that workload's template.
	OfTemplate bool
	// Replaces are the earlier endpoints of the workload that still existed when a rollout began.
	Replaces []fsm.EndpointRef
}

// Numbered reports whether the name of an endpoint is that of its workload, with or without a number, as in a
// StatefulSet. Such endpoints often have different roles.
func Numbered(ref fsm.EndpointRef) bool {
	return strings.Trim(strings.TrimPrefix(ref.String(), workload.NameOf(ref.String())), "-0123456789") == ""
}

// Lineage is the same for pods that may replace each other. A DaemonSet's pod replaces none of a Deployment or a
// StatefulSet. Neither does web-https, which only looks like one.
func Lineage(ref fsm.EndpointRef) string {
	workload := workload.NameOf(ref.String())
	if len(ref.String()) == len(workload+"-xxxxx") {
		return workload + "-*"
	}
	return workload
}

// State is an excerpt in which changes can be undone.
type State struct {
	state *fsm.State
	start fsm.View
	view  *fsm.View // of state; nil until somebody asks for it, since each View is a copy
	// replaced has the pods that get their traits by a change of their template.
	replaced map[fsm.EndpointRef]bool
}

// New returns a copy of an excerpt, without some endpoints.
func New(excerpt fsm.View, leftOut ...fsm.EndpointRef) *State {
	var refs []fsm.EndpointRef
	for e := range excerpt.AllEndpoints() {
		if !slices.Contains(leftOut, e.Ref) {
			refs = append(refs, e.Ref)
		}
	}
	return &State{state: excerpt.Excerpt(refs, nil), start: excerpt, replaced: map[fsm.EndpointRef]bool{}}
}

// View returns the state with all that was undone.
func (s *State) View() fsm.View {
	if s.view == nil {
		s.view = new(s.state.View())
	}
	return *s.view
}

// Undo takes a change back. Call it for newer changes first. An error says that the log would refuse the result; the
// State is then of no more use.
func (s *State) Undo(c *Change) error {
	view := s.View()
	if c.Pod != nil {
		return s.undoPod(view, c)
	}
	if c.Node != nil {
		return s.undoNode(view, c.Node)
	}
	if c.Settings != nil {
		return s.undoSettings(view, c.Settings)
	}
	var objects []*eventpb.Object
	for _, x := range c.Objects {
		o := x.Object()
		switch now := view.Object(o.Kind, o.Stream); {
		case x.To == nil:
			objects = append(objects, &eventpb.Object{Kind: o.Kind, Stream: o.Stream})
		case restore.Same(now, x.From):
			objects = append(objects, x.To)
		case now != nil && x.From != nil:
			objects = append(objects, threeway.Without(now, x.From, x.To))
		}
	}
	return s.restore(objects)
}

// UndoAll takes changes back, in their order. Of a policy's successive versions it restores only the oldest.
func (s *State) UndoAll(changes []*Change) error {
	pending := map[string]*eventpb.Object{}
	flush := func() error {
		objects := slices.Collect(maps.Values(pending))
		clear(pending)
		return s.restore(objects)
	}
	for _, c := range changes {
		if earlier := s.earlierPolicy(c, pending); earlier != nil {
			pending[earlier.Stream] = earlier
			continue
		}
		if err := cmp.Or(flush(), s.Undo(c)); err != nil {
			return err
		}
	}
	return flush()
}

// earlierPolicy returns the object that undoes the creation of a policy, or an edit whose result is the present version; or nil.
func (s *State) earlierPolicy(c *Change, pending map[string]*eventpb.Object) *eventpb.Object {
	if c.Policy == nil || c.Policy.After == nil {
		return nil
	}
	x := c.Objects[0]
	now := pending[x.From.Stream]
	if now == nil {
		now = s.View().Object(x.From.Kind, x.From.Stream)
	}
	switch {
	case now.GetValue() == nil:
		return nil
	case x.To == nil:
		return &eventpb.Object{Kind: x.From.Kind, Stream: x.From.Stream}
	case isSame(now, x.From):
		return x.To
	}
	return nil
}

// isSame is [restore.Same]. It needs no digests for objects that share a version of a policy.
func isSame(a, b *eventpb.Object) bool {
	if a.GetPolicy() != nil && a.GetPolicy() == b.GetPolicy() {
		return slices.Equal(a.Sets, b.Sets)
	}
	return restore.Same(a, b)
}

// SetPolicies adds or replaces policies.
func (s *State) SetPolicies(policies []*policy.Policy) error {
	for _, p := range policies {
		if err := s.fold(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}}); err != nil {
			return err
		}
	}
	return nil
}

// undoPod changes the endpoint, and those that may have inherited the change.
func (s *State) undoPod(view fsm.View, c *Change) error {
	for _, e := range c.Carriers(view) {
		now := Traits(e)
		next := threeway.Without(now, c.Pod.After, c.Pod.Before)
		if proto.Equal(now, next) {
			continue
		}
		s.replaced[e.Ref] = s.replaced[e.Ref] || c.Pod.OfTemplate
		if err := s.setTraits(view, e, next); err != nil {
			return err
		}
	}
	return nil
}

// Carriers returns the endpoint that a change of a pod is about, and those that may have inherited the change.
func (c *Change) Carriers(view fsm.View) (all []*fsm.Endpoint) {
	lineage := Lineage(c.Pod.Ref)
	spreads := c.Pod.Inherited || c.Pod.OfTemplate
	for e := range view.EndpointsIn(c.Pod.Ref.Namespace) {
		mayInherit := spreads && e.Created >= c.Revision && Lineage(e.Ref) == lineage
		if e.Ref == c.Pod.Ref || mayInherit {
			all = append(all, e)
		}
	}
	return all
}

// Traits returns the labels, service account, named ports and audit mode of an endpoint.
func Traits(e *fsm.Endpoint) *eventpb.EndpointUpdated {
	ports := (&fsm.Workload{NamedPorts: e.NamedPorts}).Event().NamedPorts
	return &eventpb.EndpointUpdated{Labels: e.Labels, ServiceAccount: e.ServiceAccount, NamedPorts: ports, PolicyAuditMode: e.AuditMode}
}

// Orchestrated reports whether an endpoint gets its traits from an orchestrator.
func Orchestrated(view fsm.View, e *fsm.Endpoint) bool {
	w, ok := view.Workload(e.Ref)
	return ok && w.UID == e.WorkloadUID
}

func (s *State) setTraits(view fsm.View, e *fsm.Endpoint, u *eventpb.EndpointUpdated) error {
	u.Ref, u.Incarnation, u.NoInterface = &eventpb.EndpointRef{Namespace: e.Ref.Namespace, Name: e.Ref.Name}, e.Incarnation, e.NoInterface
	if Orchestrated(view, e) {
		set := &eventpb.WorkloadSet{Ref: u.Ref, Uid: e.WorkloadUID, Labels: u.Labels, ServiceAccount: u.ServiceAccount, NamedPorts: u.NamedPorts}
		if err := s.fold(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: set}}); err != nil {
			return err
		}
	}
	return s.fold(eventpb.Role_ROLE_NODE, e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: u}})
}

// Remove deletes endpoints.
func (s *State) Remove(refs []fsm.EndpointRef) (err error) {
	for _, ref := range refs {
		if e, ok := s.start.Endpoint(ref); ok && err == nil {
			deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name}, Incarnation: e.Incarnation}
			err = s.fold(eventpb.Role_ROLE_NODE, e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
		}
	}
	return err
}

// restore sets objects as a revert does.
func (s *State) restore(objects []*eventpb.Object) error {
	if len(objects) == 0 {
		return nil
	}
	slices.SortFunc(objects, func(a, b *eventpb.Object) int { return cmp.Compare(a.Stream, b.Stream) })
	r := new(restore.Plan).Event("trial", s.start)
	r.Objects = objects
	const oneEvent = 1 << 30
	return s.fold(eventpb.Role_ROLE_RESTORER, "", fsm.ObjectEvents(r, oneEvent)[0])
}

func (s *State) fold(role eventpb.Role, node string, e *eventpb.Event) (err error) {
	view := s.View()
	r := log.Record{Revision: view.Revision() + 1, TimeNS: view.TimeNS(), Outcome: log.OutcomeApplied}
	r.Event, err = encode(view, role, node, e)
	if err != nil {
		return err
	}
	s.view = nil
	return s.state.Fold(&r)
}

func encode(view fsm.View, role eventpb.Role, node string, e *eventpb.Event) (event []byte, err error) {
	e.Actor, e.Origin = &eventpb.Actor{Role: role}, &eventpb.Origin{Cluster: view.Cluster(), Node: node}
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		return nil, err
	}
	return log.Marshal(e)
}
