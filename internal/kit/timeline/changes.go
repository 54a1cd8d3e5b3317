package timeline

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// The code in this file gets a View from fsm.State.Peek, so it keeps no pointer to a row.

// apiServer is the Service whose backends are the entity kube-apiserver.
var apiServer = fsm.ServiceRef{Namespace: "default", Name: "kubernetes"}

// followChanges marks what the changes since the last step may concern.
func (t *Timeline) followChanges(view fsm.View) {
	changes, known := view.ChangesAfter(t.position)
	switch {
	case !t.started:
		t.followAll(view, 0)
	case !known || view.IsMeshed() != t.meshed:
		t.followAll(view, view.Revision())
	default:
		for _, c := range changes {
			t.followChange(view, c)
		}
	}
	t.started, t.position, t.meshed = true, view.Position(), view.IsMeshed()
}

func (t *Timeline) followAll(view fsm.View, cause log.Revision) {
	clear(t.policies)
	for p := range view.Policies() {
		t.policies[p.Ref] = p.Policy
		t.traits.learn(p.Policy)
	}
	t.traitCount = t.traits.count()
	t.putAll(view, cause)
	t.markAll(view, dirtyAll, cause)
}

// markAll marks some links of each workload, and all Services.
func (t *Timeline) markAll(view fsm.View, d dirt, cause log.Revision) {
	t.clients.markAll(d, cause)
	t.servers.markAll(d, cause)
	for ref := range t.exposed {
		t.markService(view, ref, cause)
	}
	for x := range view.Services() {
		t.markService(view, x.Ref, cause)
	}
}

func (t *Timeline) followChange(view fsm.View, c fsm.Change) {
	switch c.Kind {
	case fsm.ChangeEndpoint:
		t.put(view, c.Endpoint(), c.Revision)
	case fsm.ChangePolicy:
		t.followPolicy(view, c.Policy(), c.Revision)
	case fsm.ChangeNode:
		t.putAll(view, c.Revision) // a node gives its modes to its pods
		t.markAll(view, dirtyOutside|dirtyNodes, c.Revision)
	case fsm.ChangeHostPort:
		t.markHostPorts(c.Revision)
	case fsm.ChangeService:
		t.followService(view, c.Service(), c.Revision)
	case fsm.ChangeBackend:
		list, _ := c.Backend()
		t.followBackends(view, list, c.Revision)
	}
}

// put looks at a pod again.
func (t *Timeline) put(view fsm.View, ref fsm.EndpointRef, cause log.Revision) {
	if !t.clients.mayHaveIn(ref.Namespace) && !t.servers.mayHaveIn(ref.Namespace) {
		return
	}
	e, _ := view.Endpoint(ref)
	t.putOn(t.clients, view, ref, e, cause)
	old, had := t.servers.pods[ref]
	if !t.putOn(t.servers, view, ref, e, cause) || !t.query.From.hasOutside() {
		return
	}
	if had {
		t.markServicesOf(old.workload, cause)
	}
	if e == nil {
		return
	}
	for _, addr := range [...]netip.Addr{e.IPv4, e.IPv6} {
		for l := range view.BackendsAt(addr) {
			t.markService(view, l.ServiceRef(), cause)
		}
	}
}

func (t *Timeline) putOn(s *side, view fsm.View, ref fsm.EndpointRef, e *fsm.Endpoint, cause log.Revision) bool {
	if !s.mayHaveIn(ref.Namespace) {
		return false
	}
	p := placement{view: view, traits: &t.traits, cause: cause}
	other := t.clients
	if s == t.clients {
		other = t.servers
	}
	if other.end.hasNodes() {
		p.ofSite |= dirtyNodes
	}
	if other.private > 0 {
		p.ofSite |= dirtyPods
	}
	return s.put(ref, e, p)
}

// putAll looks at each pod again.
func (t *Timeline) putAll(view fsm.View, cause log.Revision) {
	for _, s := range []*side{t.clients, t.servers} {
		for _, ref := range slices.AppendSeq(s.exceptedPods(), maps.Keys(s.pods)) {
			if _, exists := view.Endpoint(ref); !exists {
				t.put(view, ref, cause)
			}
		}
	}
	for e := range view.AllEndpoints() {
		t.put(view, e.Ref, cause)
	}
}

func (t *Timeline) followPolicy(view fsm.View, ref policy.Ref, cause log.Revision) {
	if policy.KindNamespaced(ref.Kind) && !t.clients.mayHaveIn(ref.Namespace) && !t.servers.mayHaveIn(ref.Namespace) {
		return
	}
	var versions []*policy.Policy
	if old := t.policies[ref]; old != nil {
		versions = append(versions, old)
	}
	delete(t.policies, ref)
	if p, ok := view.Policy(ref); ok {
		t.policies[ref], versions = p.Policy, append(versions, p.Policy)
		t.traits.learn(p.Policy)
	}
	if t.traitCount != t.traits.count() {
		t.traitCount = t.traits.count()
		t.putAll(view, cause)
	}
	for _, p := range versions {
		for i := range p.Specs {
			t.markSubjects(t.clients, ref, &p.Specs[i], cause)
			t.markSubjects(t.servers, ref, &p.Specs[i], cause)
		}
	}
}

// markSubjects marks the workloads of a side on whose links a spec may have an effect.
func (t *Timeline) markSubjects(s *side, ref policy.Ref, spec *policy.Spec, cause log.Revision) {
	if spec.Nodes {
		s.markAll(dirtyNodes, cause)
		return
	}
	candidates := s.all
	if policy.KindNamespaced(ref.Kind) {
		candidates = s.inNamespace[ref.Namespace]
	}
	for _, w := range candidates {
		if slices.ContainsFunc(w.groups, func(g *group) bool { return spec.Selects(g.labels) }) {
			s.mark(w, dirtyAll, cause)
			t.markServicesOf(w, cause)
			if s.end.Kind != Anybody {
				t.edits = append(t.edits, cause)
			}
		}
	}
}

func (t *Timeline) markHostPorts(cause log.Revision) {
	for _, w := range t.servers.all {
		if slices.ContainsFunc(w.groups, func(g *group) bool { return g.hasHostPorts }) {
			t.servers.mark(w, dirtyOutside, cause)
		}
	}
}

// followBackends takes a change in a list of backends.
func (t *Timeline) followBackends(view fsm.View, list fsm.BackendsRef, cause log.Revision) {
	if l, ok := view.BackendList(list); ok {
		t.followService(view, l.ServiceRef(), cause)
		return
	}
	// The list is gone, and with it the name of its Service.
	named := slices.Concat([]fsm.ServiceRef{apiServer}, t.clients.services, t.servers.services)
	for _, ref := range slices.AppendSeq(named, maps.Keys(t.exposed)) {
		if ref.Namespace == list.Namespace {
			t.followService(view, ref, cause)
		}
	}
}

// followService takes a change of a Service or of its backends.
func (t *Timeline) followService(view fsm.View, ref fsm.ServiceRef, cause log.Revision) {
	if ref == apiServer {
		t.markAll(view, dirtyAll, cause)
	}
	t.markService(view, ref, cause)
	for _, s := range []*side{t.clients, t.servers} {
		if !slices.Contains(s.services, ref) {
			continue
		}
		for _, pod := range s.backends() {
			t.put(view, pod, cause)
		}
		for _, b := range view.BackendsOf(ref) {
			for _, pod := range podsOf(view, b) {
				t.put(view, pod, cause)
			}
		}
	}
}

// podsOf returns the pods that have the address of a backend. Only a private address has several.
func podsOf(view fsm.View, b *fsm.Backend) (all []fsm.EndpointRef) {
	if e, ok := view.EndpointAt(b.Addr); ok {
		return []fsm.EndpointRef{e.Ref}
	}
	for e := range view.EndpointsIn(b.List.Namespace) {
		if (e.IPv4 == b.Addr || e.IPv6 == b.Addr) && b.IsOn(e.Node) {
			all = append(all, e.Ref)
		}
	}
	return all
}
