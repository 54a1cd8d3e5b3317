package trial

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// History finds the changes in a span of records.
type History struct {
	// Changes has the oldest one first.
	Changes []*Change
	// Seen has, for each workload, the first revision at which it is known to have had an endpoint.
	Seen map[string]log.Revision

	state   *fsm.State
	view    fsm.View
	keep    func(stream string) bool
	last    map[string]*eventpb.EndpointUpdated // the traits of each endpoint and each workload, also after its end
	running variants
}

// NewHistory begins at an excerpt. keep says which objects matter.
func NewHistory(excerpt *fsm.State, keep func(stream string) bool) *History {
	h := &History{
		Seen:    map[string]log.Revision{},
		state:   excerpt,
		view:    excerpt.View(),
		keep:    keep,
		last:    map[string]*eventpb.EndpointUpdated{},
		running: variants{},
	}
	for _, e := range slices.SortedFunc(h.view.Endpoints(), func(a, b *fsm.Endpoint) int { return int(a.Created) - int(b.Created) }) {
		h.meet(e)
	}
	return h
}

// Add reads the next record that concerns the excerpt.
func (h *History) Add(r *log.Record) error {
	if err := h.state.Fold(r); err != nil {
		return err
	}
	was := h.view
	h.view = h.state.View()
	c := &Change{Revision: r.Revision, TimeNS: r.TimeNS, Was: was, Is: h.view}
	stream := string(log.PeekStream(r.Event))
	if recorded.ListingOf(r.Event) != recorded.NotListed { // nobody can undo it
		if e, ok := h.view.Endpoint(fsm.ParseEndpointRef(strings.TrimPrefix(stream, "endpoint/"))); ok {
			h.meet(e)
		}
		return nil
	}
	switch kind, name, _ := strings.Cut(stream, "/"); {
	case kind == "endpoint":
		c.Pod = h.podChange(was, fsm.ParseEndpointRef(name))
	case kind == "node":
		c.Node = nodeChange(was, h.view, name)
	case log.PeekKind(r.Event) == log.KindPolicyConfigured:
		c.Settings = settingsChange(was, h.view)
	case restore.WhyNot(log.PeekKind(r.Event)) != "":
	case kind == "edge": // a pool changes services, too
		c.Objects = restore.Changes(h.view, was)
	case kind == "restore":
		many := objectsOf(r) != 1
		for _, x := range restore.Changes(h.view, was) {
			if !x.OnlySets() && h.matters(was, x.Object()) {
				one := *c
				one.Objects, one.OfRestore = []restore.Change{x}, many
				h.add(&one)
			}
		}
	default:
		x := restore.Change{From: restore.ObjectOf(h.view, stream), To: restore.ObjectOf(was, stream)}
		if !restore.Same(x.From, x.To) && h.matters(was, x.Object()) {
			c.Objects = []restore.Change{x}
		}
	}
	beyondObjects := c.Pod != nil || c.Node != nil || c.Settings != nil
	if beyondObjects || len(c.Objects) > 0 {
		h.add(c)
	}
	return nil
}

// MarkInherited marks the changes of pods that a later View lacks. The pods that have replaced these may have their traits.
func (h *History) MarkInherited(later fsm.View) {
	for _, c := range h.Changes {
		if c.Pod != nil {
			_, lives := later.Endpoint(c.Pod.Ref)
			c.Pod.Inherited = c.Pod.Inherited || (!lives && !Numbered(c.Pod.Ref))
		}
	}
}

// keptViews limits the changes that keep their excerpts, since each one holds memory.
const keptViews = 2000

// View returns the excerpt after the last record.
func (h *History) View() fsm.View { return h.view }

// PolicyIn returns a policy of a View, or nil.
func PolicyIn(view fsm.View, ref policy.Ref) *policy.Policy {
	if p, ok := view.Policy(ref); ok {
		return p.Policy
	}
	return nil
}

// AsWritten returns a policy without what groups, services and settings have added to it.
func AsWritten(p *policy.Policy) *policy.Policy {
	return p.Resolve(func(*policy.Peer) ([]policy.Peer, bool) { return nil, false })
}

func (h *History) add(c *Change) {
	if len(c.Objects) == 1 {
		if ref, err := policy.ParseStream(c.Objects[0].Object().Stream); err == nil {
			c.Policy = &PolicyChange{Ref: ref, Cluster: h.view.Cluster(), After: PolicyIn(c.Is, ref), Before: PolicyIn(c.Was, ref)}
		}
	}
	h.Changes = append(h.Changes, c)
	if len(h.Changes) > keptViews {
		old := h.Changes[len(h.Changes)-keptViews-1]
		old.Was, old.Is = fsm.View{}, fsm.View{}
	}
}

// matters is false for the EndpointSlices that Kubernetes writes: those are facts.
func (h *History) matters(was fsm.View, o *eventpb.Object) bool {
	list := o.GetBackends()
	if list == nil {
		return h.keep(o.Stream)
	}
	ref := fsm.ServiceRef{Namespace: list.Ref.Namespace, Name: list.Service}
	x, exists := was.Service(ref)
	writtenByKubernetes := (exists && FollowsSelector(x)) || ref.String() == "default/kubernetes"
	return h.keep("service/"+ref.String()) && !writtenByKubernetes
}

func (h *History) podChange(was fsm.View, ref fsm.EndpointRef) *PodChange {
	e, exists := h.view.Endpoint(ref)
	if !exists {
		return nil
	}
	rollout := h.last[ref.String()] == nil
	after, before := h.meet(e)
	old, existed := was.Endpoint(ref)
	isNew := !existed || old.Created != e.Created
	if !isNew {
		after, before = Traits(e), Traits(old)
	}
	if before == nil || proto.Equal(after, before) {
		return nil
	}
	c := &PodChange{Ref: ref, After: after, Before: before, Inherited: rollout}
	c.OfTemplate = isNew && e.WorkloadUID != "" && workload.NameOf(ref.String()) != ref.String()
	for other := range was.EndpointsIn(ref.Namespace) {
		if rollout && Lineage(other.Ref) == Lineage(ref) {
			c.Replaces = append(c.Replaces, other.Ref)
		}
	}
	if len(c.Replaces) > 0 && Numbered(ref) {
		return nil // it joins the others
	}
	return c
}

// meet notes an endpoint. It returns its traits, and those of its predecessor; nil if it has none, or if another pod
// of its workload has these traits. It leaves out labels that are no part of an identity, which each rollout changes.
func (h *History) meet(e *fsm.Endpoint) (now, before *eventpb.EndpointUpdated) {
	now = Traits(e)
	now.PolicyAuditMode = false // no new endpoint inherits it
	if id, ok := h.view.Identity(e.Identity); ok {
		now.Labels = maps.Clone(now.Labels)
		maps.DeleteFunc(now.Labels, func(key, _ string) bool {
			return !slices.ContainsFunc(id.Labels, func(l policy.Label) bool { return l.Key == key })
		})
	}
	name := e.Ref.String()
	workload, lineage := workload.NameOf(name), Lineage(e.Ref)
	h.running.prune(lineage, h.view)
	before = h.last[name]
	if before == nil && h.running.find(lineage, now) == nil {
		before = cmp.Or(h.running.newest(lineage), h.last[lineage])
	}
	h.last[name], h.last[lineage] = now, now
	h.running.set(e.Ref, now)
	if _, ok := h.Seen[workload]; !ok {
		h.Seen[workload] = e.Created
	}
	return now, before
}

// objectsOf returns how many objects a restore has changed; 0 if its record does not say. An excerpt may lack some.
func objectsOf(r *log.Record) int {
	if e, err := log.Unmarshal(r.Event); err == nil && e.GetObjectsRestored().GetParts() == 0 {
		return len(e.GetObjectsRestored().GetObjects())
	}
	return 0
}
