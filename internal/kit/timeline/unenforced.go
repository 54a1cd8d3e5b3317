package timeline

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Unenforced follows the pods in a recorder's log whose denials the cluster's CNI may not enforce. The methods of a nil one
// find none. It is not safe for concurrent use.
type Unenforced struct {
	profileOf func(fsm.View) *recorded.CNIProfile

	profile   *recorded.CNIProfile // nil: the log has none
	profileAt log.Revision
	covers    func(node string) bool // nil: it must be found again
	denials   recorded.Denials
	position  fsm.Position
	pods      [2]map[fsm.EndpointRef]bool // by direction
}

// NewUnenforced returns an Unenforced. profileOf is called only for a state that has a profile.
func NewUnenforced(profileOf func(fsm.View) *recorded.CNIProfile) *Unenforced {
	return &Unenforced{profileOf: profileOf}
}

// Note must get each event between two states, since their journal lacks the pods in the host's network. e may be nil.
func (u *Unenforced) Note(e *eventpb.Event) {
	ref := cmp.Or(e.GetWorkloadSet().GetRef(), e.GetWorkloadDeleted().GetRef())
	if u == nil || u.profile == nil || ref == nil {
		return
	}
	if u.profile.IsEnginePod(fsm.EndpointRef{Namespace: ref.Namespace, Name: ref.Name}) {
		u.covers = nil
	}
}

// Any reports whether a state has such a pod.
func (u *Unenforced) Any(view fsm.View) bool {
	if u == nil {
		return false
	}
	u.follow(view)
	return len(u.pods[0])+len(u.pods[1]) > 0
}

func (u *Unenforced) follow(view fsm.View) {
	if at := view.StreamRevision("note/" + recorded.NoteCNIProfile); at != u.profileAt {
		u.profile, u.profileAt, u.covers = u.profileOf(view), at, nil
	}
	if u.profile == nil {
		return
	}
	changes, known := view.ChangesAfter(u.position)
	u.position = view.Position()
	isWide := func(c fsm.Change) bool { return c.Kind == fsm.ChangePolicy || c.Kind == fsm.ChangeNamespace }
	if u.covers == nil || !known || slices.ContainsFunc(changes, isWide) {
		u.findAll(view)
		return
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			u.update(view, c.Endpoint())
		}
	}
}

func (u *Unenforced) findAll(view fsm.View) {
	u.covers = u.profile.Coverage(view)
	u.denials = u.profile.Denials(view, u.covers)
	u.pods = [2]map[fsm.EndpointRef]bool{{}, {}}
	for e := range view.Endpoints() {
		u.update(view, e.Ref)
	}
}

func (u *Unenforced) update(view fsm.View, ref fsm.EndpointRef) {
	var uncertain [2]bool
	if e, exists := view.Endpoint(ref); exists {
		uncertain = u.denials.Uncertain(view, e)
	}
	for d, pods := range u.pods {
		if uncertain[d] {
			pods[ref] = true
		} else {
			delete(pods, ref)
		}
	}
}

// MayBeOpen reports whether connections that the policies deny may pass, because the cluster's CNI may not enforce the egress
// of a client or the ingress of a server. The View must be that of the last step.
func (t *Timeline) MayBeOpen(view fsm.View) bool {
	if !t.Unenforced.Any(view) {
		return false
	}
	for _, s := range [...]*side{t.clients, t.servers} {
		if haveKeyInCommon(s.pods, t.Unenforced.pods[s.direction]) {
			return true
		}
	}
	return false
}

func haveKeyInCommon[A, B any](a map[fsm.EndpointRef]A, b map[fsm.EndpointRef]B) bool {
	if len(b) < len(a) {
		return haveKeyInCommon(b, a)
	}
	for ref := range a {
		if _, has := b[ref]; has {
			return true
		}
	}
	return false
}
