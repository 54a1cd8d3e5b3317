package projections

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Projection keeps a node's tables up to date with the newest View. An update costs only as
// much as has changed, but gives the same rows, causes, names and digests as Build. Only
// one goroutine may call its methods. The Tables that it returns are immutable, and anybody
// may read them.
type Projection struct {
	// MaxRows is the most rows of the maps policy and classes that are computed; 0: [DefaultMaxRows].
	// Set it before the first update.
	MaxRows int

	node string
	// locks says that the last update has left out a policy table. Only Build can choose which.
	locks bool

	live    any // a *live, whose type is hidden (see [tree]); nil: build from scratch
	view    fsm.View
	current *Tables
}

// liveOf returns the live tables of p; nil if it has none.
func liveOf(p *Projection) *live {
	x, _ := p.live.(*live)
	return x
}

// New returns a Projection that has not seen a View yet.
func New(node string) *Projection { return &Projection{node: node} }

// Update updates the tables to a View. The Delta has the changes since the last successful
// Update. Its From is nil if all tables were built from scratch. That happens at the first
// call, after an error, if the node itself has changed, and if ChangesSince cannot compare
// the two Views.
//
// The errors are those of Build. After an error, the next Update builds from scratch.
func (p *Projection) Update(v fsm.View) (*Tables, Delta, error) {
	tables, delta, err := p.UpdateOrLock(v, func() (*Tables, error) { return nil, nil }) //nolint:nilnil // no tables are enforced
	tables, err = whole(tables, err)
	return tables, delta, err
}

// UpdateOrLock is Update for a kernel. It leaves out the policy tables that exceed MaxRows, and names their endpoints in
// [Tables.Locked]. Then it calls held for the tables that the kernel has, which keep their room. While an endpoint is
// locked, each update builds from scratch. The error is ErrTooLarge only for the tables of the node itself.
func (p *Projection) UpdateOrLock(v fsm.View, held func() (*Tables, error)) (*Tables, Delta, error) {
	if !p.locks {
		tables, delta, err := p.update(v)
		if !errors.Is(err, ErrTooLarge) {
			return tables, delta, err
		}
	}
	enforced, err := held()
	if err != nil {
		return nil, Delta{}, err
	}
	f := inputOf(v)
	f.maxRows, f.held = p.MaxRows, enforced.tableIDs()
	tables, err := build(f, p.node)
	p.locks = errors.Is(err, ErrTooLarge) || (err == nil && len(tables.Locked) > 0)
	return tables, Delta{}, err
}

// update changes the live tables. It gives up with ErrTooLarge before they exceed MaxRows.
func (p *Projection) update(v fsm.View) (*Tables, Delta, error) {
	delta := Delta{From: p.current}
	follows, err := p.follow(v)
	if err != nil {
		p.Forget()
		return nil, Delta{}, err
	}
	if !follows {
		delta = Delta{}
		if err := p.rebuild(v); err != nil {
			p.Forget()
			return nil, Delta{}, err
		}
	}
	x := liveOf(p)
	x.reconcile(v.Policies())
	if x.tooLarge {
		p.Forget()
		return nil, Delta{}, ErrTooLarge
	}
	if err := x.ids.err; err != nil {
		p.Forget()
		return nil, Delta{}, err
	}
	tables, changes := x.freeze(v.Revision())
	p.view, p.current = v, tables
	if delta.From == nil {
		return tables, Delta{}, nil
	}
	changes.From = delta.From
	return tables, changes, nil
}

// Forget makes the next Update build from scratch.
func (p *Projection) Forget() { p.live, p.current, p.view = nil, nil, fsm.View{} }

func (p *Projection) rebuild(v fsm.View) (err error) {
	self := presentNode(v, p.node)
	if self == nil {
		return fmt.Errorf("node %s: %w", p.node, ErrUnknownNode)
	}
	x := newLive(v.Cluster(), self)
	x.env.l7NeedsIsolation = v.Corrected(fsm.CorrectionL7WithoutIsolation)
	x.env.strictHost = v.Corrected(fsm.CorrectionStrictHostFirewall)
	x.env.otherProtocols = v.Corrected(fsm.CorrectionOtherProtocols)
	p.live, x.budget.limit = x, limitFor(p.MaxRows)
	x.env.meshed, x.apiServers = v.IsMeshed(), v.APIServerAddresses()
	x.exact = exactPeersOf(v)
	x.env.marker, x.env.localAddresses = markerOf(slices.Collect(v.Policies()), x.exact), x.exact.local(self)
	x.addHost(self)
	for _, n := range nodesOf(v) {
		if !n.Left {
			x.addNode(n)
		}
	}
	for e := range v.AllEndpoints() {
		id, ok := v.Identity(e.Identity)
		if !ok {
			return unknownIdentity(e)
		}
		x.addEndpoint(e, id)
	}
	x.plain, err = newPlainEditors(v, p.node)
	return err
}

func unknownIdentity(e *fsm.Endpoint) error {
	return fmt.Errorf("endpoint %s/%s, identity %d: %w", e.Ref.Namespace, e.Ref.Name, e.Identity, ErrUnknownIdentity)
}

// follow applies the changes since the last View. It returns false if the tables must be
// built from scratch.
func (p *Projection) follow(v fsm.View) (bool, error) {
	x := liveOf(p)
	if x == nil {
		return false, nil
	}
	changes, ok := v.ChangesSince(p.view)
	if !ok || !p.followPolicy(v, changes) {
		return false, nil
	}
	for i, m := range plainMaps {
		if err := followPlain(m, x.plain[i], p.node, p.view, v, changes); err != nil {
			return false, err
		}
	}
	return true, nil
}

// followPolicy is follow for all tables except the plain ones.
func (p *Projection) followPolicy(v fsm.View, changes []fsm.Change) bool {
	x := liveOf(p)
	if v.IsMeshed() != p.view.IsMeshed() || !slices.Equal(v.APIServerAddresses(), x.apiServers) {
		return false // entities now cover other peers
	}
	f := newChanged(changes)
	policies := make(map[policy.Ref]policyChange, len(f.policies))
	var removed, added []*fsm.Policy
	//purity:ordered a marker counts the peers of policies
	for ref := range f.policies {
		was, _ := p.view.Policy(ref)
		is, _ := v.Policy(ref)
		policies[ref], removed, added = policyChange{was, is}, append(removed, was), append(added, is)
	}
	marks := x.env.marker.with(removed, added)
	remarked := len(policies) > 0 && !marks.marksAlike(x.env.marker)
	if remarked {
		f.addRemarked(v, x.env.marker, marks)
	}
	var nodes []*fsm.Node // to add
	//purity:ordered claims are kept by rank and name; after false, all is built from scratch
	for name := range f.nodes {
		was, is := presentNodeWith(p.view, name, x.apiServers), presentNodeWith(v, name, x.apiServers)
		if name == p.node && (was == nil || is == nil || was.KubeAPIServer != is.KubeAPIServer || was.AuditMode != is.AuditMode ||
			enforcementOf(was) != enforcementOf(is) || !slices.Equal(was.LocalAddresses, is.LocalAddresses) ||
			!slices.Equal(x.env.localAddresses, marks.exact.local(is)) || !maps.Equal(was.AllLabels(), is.AllLabels())) {
			return false
		}
		if was != nil && is != nil && was.Revision == is.Revision && is.Revision != 0 && !remarked &&
			(len(marks.nodes) == 0 || maps.Equal(was.PeerLabels(), is.PeerLabels())) {
			continue // nothing has changed that its rows depend on
		}
		if was != nil {
			x.removeNode(was)
		}
		if is != nil {
			nodes = append(nodes, is)
		}
	}
	// First remove all old endpoints, so that their numbers and addresses are free.
	//purity:ordered users are counted, and claims kept by rank and name
	for ref := range f.endpoints {
		if was, ok := p.view.Endpoint(ref); ok {
			x.removeEndpoint(was)
		}
	}
	x.env.marker = marks
	for _, n := range nodes {
		x.addNode(n)
	}
	//purity:ordered users are counted, claims kept by rank and name; after false, all is built anew
	for ref := range f.endpoints {
		if is, ok := v.Endpoint(ref); ok {
			id, ok := v.Identity(is.Identity)
			if !ok {
				return false
			}
			x.addEndpoint(is, id)
		}
	}
	x.changePolicies(policies)
	return true
}

// presentNode returns a node that is in the cluster; nil if there is none.
func presentNode(v fsm.View, name string) *fsm.Node {
	return presentNodeWith(v, name, v.APIServerAddresses())
}

// presentNodeWith is presentNode for a caller that has the View's addresses of API servers.
func presentNodeWith(v fsm.View, name string, apiServers []netip.Addr) *fsm.Node {
	if n, ok := v.Node(name); ok && !n.Left {
		return withAPIServer(n, apiServers)
	}
	return nil
}

// changed lists the objects that have changed, each only once.
type changed struct {
	nodes     map[string]struct{}
	endpoints map[fsm.EndpointRef]struct{}
	policies  map[policy.Ref]struct{}
}

func newChanged(changes []fsm.Change) changed {
	f := changed{make(map[string]struct{}), make(map[fsm.EndpointRef]struct{}), make(map[policy.Ref]struct{})}
	for _, c := range changes {
		switch c.Kind {
		case fsm.ChangeNode:
			f.nodes[c.Name()] = struct{}{}
		case fsm.ChangeEndpoint:
			f.endpoints[c.Endpoint()] = struct{}{}
		case fsm.ChangePolicy:
			f.policies[c.Policy()] = struct{}{}
		}
	}
	return f
}

// addRemarked adds the objects whose addresses may have other marks than before.
func (f changed) addRemarked(v fsm.View, before, after marker) {
	ranges, onlyRanges := before.otherRanges(after) // most new CIDRs have no node
	inRanges := func(a netip.Addr) bool {
		return slices.ContainsFunc(ranges, func(r *policy.NodeRanges) bool { return r.Contains(alone(a)) })
	}
	for n := range v.AllNodes() {
		if !onlyRanges || slices.ContainsFunc(slices.Concat(n.Addresses, n.LocalAddresses, n.TunnelAddresses), inRanges) {
			f.nodes[n.Name] = struct{}{}
		}
	}
	if maps.Equal(before.networks, after.networks) {
		return
	}
	differs := func(a netip.Addr) bool { return !slices.Equal(before.of(alone(a)), after.of(alone(a))) }
	for e := range v.AllEndpoints() {
		if differs(e.IPv4) || differs(e.IPv6) {
			f.endpoints[e.Ref] = struct{}{}
		}
	}
}
