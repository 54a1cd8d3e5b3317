// Package plan computes from the state what a node says by BGP: its sessions, and the routes for each peer. It is pure.
package plan

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/log/eventpb"
)

// Plan is the plan of one node at one View. It is not safe for concurrent use.
type Plan struct {
	node  string
	view  fsm.View
	setup setup
	// claims has the claims of each service, and those for ranges of containers under the empty name.
	claims map[fsm.ServiceRef][]claim
	// routes counts the claims to each route, by advertisement. Many services may claim one aggregate.
	routes map[speakerlink.Key][]count
	lost   map[speakerlink.Key][]netip.Addr // see [Plan.Lost]
	rivals rivals
}

type count struct {
	what   *eventpb.BgpAdvertisement
	claims int
}

// New returns a plan without peers, which [Plan.Update] fills.
func New(node string) *Plan {
	return &Plan{node: node, claims: map[fsm.ServiceRef][]claim{}, routes: map[speakerlink.Key][]count{}, rivals: rivals{}}
}

// Of returns the plan of a node at a View.
func Of(v fsm.View, node string) *Plan {
	p := New(node)
	p.Update(v)
	return p
}

// Peers returns the sessions. The caller must not change the slice.
func (p *Plan) Peers() []Peer { return p.setup.peers }

// Problems says what of the configuration has no effect, and what to do.
func (p *Plan) Problems() []string { return p.setup.problems }

// HasRanges reports whether some peer gets ranges of containers.
func (p *Plan) HasRanges() bool { return len(p.claims[fsm.ServiceRef{}]) > 0 }

// ServicePrefixes returns how many prefixes the node announces for services.
func (p *Plan) ServicePrefixes() int { return len(p.servicePrefixes()) }

func (p *Plan) servicePrefixes() map[netip.Prefix]bool {
	all := map[netip.Prefix]bool{}
	for ref, claims := range p.claims {
		for _, c := range claims {
			if ref != (fsm.ServiceRef{}) {
				all[c.key.Prefix] = true
			}
		}
	}
	return all
}

// Route finds a route.
func (p *Plan) Route(k speakerlink.Key) (speakerlink.Route, bool) {
	counts, ok := p.routes[k]
	return speakerlink.Route{Key: k, Attributes: merge(counts)}, ok
}

// Explained is a route with the services that have an address in it, sorted.
type Explained struct {
	speakerlink.Route
	Services []string
}

// Routes returns all routes, sorted.
func (p *Plan) Routes() []Explained {
	services := map[speakerlink.Key][]string{}
	//purity:ordered the lists are sorted below
	for ref, claims := range p.claims {
		for _, c := range claims {
			if ref != (fsm.ServiceRef{}) {
				services[c.key] = append(services[c.key], ref.String())
			}
		}
	}
	all := make([]Explained, 0, len(p.routes))
	//purity:ordered the result is sorted below
	for k, counts := range p.routes {
		slices.Sort(services[k])
		all = append(all, Explained{speakerlink.Route{Key: k, Attributes: merge(counts)}, slices.Compact(services[k])})
	}
	slices.SortFunc(all, func(a, b Explained) int { return a.Compare(b.Key) })
	return all
}

// Update moves the plan to another View. It returns the keys of the routes that may have changed, in any order, and
// some of them twice. Unless advertisements or this node have changed, its cost depends only on what has.
func (p *Plan) Update(v fsm.View) (touched []speakerlink.Key) {
	was, old := p.view, p.setup
	changes, known := v.ChangesSince(was)
	p.view, p.lost = v, nil
	var refs []fsm.ServiceRef
	all := false
	// Without peers it is as cheap to look again, and the first View needs no case of its own.
	switch {
	case !known:
		p.setUp(&setup{}, nil)
	case len(old.peers) == 0 || v.MayDiffer(was, fsm.ChangeEdge, fsm.ChangeNode, fsm.ChangeCondition):
		refs, all = p.setUp(&old, changes)
	}
	if len(old.offers)+len(p.setup.offers) == 0 {
		return nil
	}
	if !known || !p.setup.sameRoutes(&old) {
		return p.rebuild()
	}
	for _, c := range changes {
		if ref, ok := concerns(c, was, v); ok {
			refs = append(refs, ref)
		}
	}
	if all {
		for x := range v.Services() {
			refs = append(refs, x.Ref)
		}
	}
	done := map[fsm.ServiceRef]bool{}
	for _, ref := range refs {
		for _, ref := range slices.Concat([]fsm.ServiceRef{ref}, sharers(was, ref), sharers(v, ref)) {
			if !done[ref] {
				done[ref] = true
				touched = p.replace(ref, p.serviceClaims(ref), touched)
			}
		}
	}
	return touched
}

// setUp makes the setup for p.view, to which the changes lead from an old one. It returns the services for which other
// nodes may have become better or worse, or all.
func (p *Plan) setUp(old *setup, changes []fsm.Change) (refs []fsm.ServiceRef, all bool) {
	p.setup = newSetup(p.view, p.node)
	s := &p.setup
	if len(s.offers) == 0 {
		return nil, false
	}
	if slices.ContainsFunc(s.offers, func(o offer) bool { return o.what.PodCidr }) {
		s.addRanges(p.view, old, changes)
	}
	if old.group == nil || old.config != s.config || !slices.Equal(old.configs, s.configs) {
		s.group = s.newGroup(p.view)
		return nil, true
	}
	var changed []string
	s.group, changed = old.group.After(p.view, changes)
	return p.rivals.of(changed), slices.Contains(changed, p.node)
}

// sharers returns the services that have an address of a service.
func sharers(v fsm.View, ref fsm.ServiceRef) (all []fsm.ServiceRef) {
	if x, ok := v.Service(ref); ok {
		for _, a := range addressesOf(x) {
			for _, other := range v.ServicesWithAddress(a) {
				all = append(all, other.Ref)
			}
		}
	}
	return all
}

// concerns returns the service whose routes may depend on a change.
func concerns(c fsm.Change, was, is fsm.View) (fsm.ServiceRef, bool) {
	if c.Kind != fsm.ChangeBackend {
		return c.Service(), c.Kind == fsm.ChangeService
	}
	ref, _ := c.Backend()
	l, ok := is.BackendList(ref)
	if !ok {
		l, ok = was.BackendList(ref)
		if !ok {
			return fsm.ServiceRef{}, false
		}
	}
	x, ok := is.Service(l.ServiceRef())
	return l.ServiceRef(), ok && x.Local()
}

func (p *Plan) rebuild() (touched []speakerlink.Key) {
	clear(p.rivals)
	//purity:ordered the caller gets them in any order
	for ref := range p.claims {
		touched = p.replace(ref, nil, touched)
	}
	touched = p.replace(fsm.ServiceRef{}, p.setup.rangeClaims(), touched)
	for x := range p.view.Services() {
		touched = p.replace(x.Ref, p.serviceClaims(x.Ref), touched)
	}
	return touched
}

// replace replaces the claims of a service, and appends the keys of the old and the new ones to touched.
func (p *Plan) replace(ref fsm.ServiceRef, claims []claim, touched []speakerlink.Key) []speakerlink.Key {
	old := p.claims[ref]
	if slices.Equal(old, claims) {
		return touched
	}
	for _, c := range claims {
		p.count(c, 1)
		touched = append(touched, c.key)
	}
	if p.lost == nil {
		p.lost = map[speakerlink.Key][]netip.Addr{}
	}
	for _, c := range old {
		p.count(c, -1)
		p.lost[c.key] = append(p.lost[c.key], c.addr)
		touched = append(touched, c.key)
	}
	p.claims[ref] = claims
	if len(claims) == 0 {
		delete(p.claims, ref)
	}
	return touched
}

func (p *Plan) count(c claim, by int) {
	counts := p.routes[c.key]
	i := slices.IndexFunc(counts, func(n count) bool { return n.what == c.what })
	if i < 0 {
		i, counts = len(counts), append(counts, count{what: c.what})
	}
	counts[i].claims += by
	if counts[i].claims == 0 {
		counts = slices.Delete(counts, i, i+1)
	}
	p.routes[c.key] = counts
	if len(counts) == 0 {
		delete(p.routes, c.key)
	}
}
