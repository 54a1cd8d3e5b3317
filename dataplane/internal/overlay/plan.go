package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/x/timing"
)

// plan has the ways to the other nodes, and the wanted route to each of their ranges. A node's ways take a call to the
// kernel, so only changed nodes are looked at, as long as the host's network is the same.
type plan struct {
	basis     planBasis
	byNode    map[string]plannedNode
	ways      map[way]int // how many nodes use each
	distant   int         // nodes with an IPv4 address outside of this node's segments
	tunnelled int         // ranges that are reached through the tunnel
	// claims has the hop to a range for each node that has it, sorted by name.
	claims map[netip.Prefix][]claim
	// unwritten has the wanted route before the first change that the kernel lacks.
	unwritten map[netip.Prefix]wanted

	mu   sync.Mutex // for writing want, and for reading it beside Ensure
	want map[netip.Prefix]hop
}

// planBasis is what the plans of all nodes depend on.
type planBasis struct {
	nodes       *datapath.Peers
	from        []netip.Addr
	segments    []segment
	changeCount uint64 // netspace.Changes.Count before the calls
	at          time.Time
}

type plannedNode struct {
	ways    []way
	distant bool
	hops    map[netip.Prefix]hop
}

type claim struct {
	node string
	hop  hop
}

// wanted is a route. The zero hop is the tunnel.
type wanted struct {
	hop    hop
	exists bool
}

func (w wanted) isDirect() bool { return w.hop != hop{} }

// peersOf returns o.Nodes, or else the lists of o as nodes.
func (t *Tunnel) peersOf(o *Spec) *datapath.Peers {
	if o.Nodes != nil {
		return o.Nodes
	}
	all := map[string]datapath.Peer{}
	for _, name := range t.listed.Names() {
		all[name] = datapath.Peer{}
	}
	for _, a := range o.Peers {
		all[a.String()] = datapath.Peer{Addresses: []netip.Addr{a}}
	}
	for _, r := range o.Ranges {
		all[r.String()] = datapath.Peer{Ranges: []netip.Prefix{r}}
	}
	for _, n := range o.Direct {
		all[fmt.Sprint(n)] = datapath.Peer{Addresses: slices.Clone(n.Addresses), Direct: slices.Clone(n.Ranges)}
	}
	for name, n := range all {
		t.listed.Set(name, n)
	}
	return &t.listed
}

// checkInterval is RouteCheckInterval, or longer if there are very many routes.
func (p *plan) checkInterval() time.Duration { return timing.Paced(RouteCheckInterval, len(p.want)) }

// followNodes updates the plan. Only the segments of u are set yet.
func (t *Tunnel) followNodes(o *Spec, u *underlay) {
	p := &t.plan
	now, last := planBasis{t.peersOf(o), o.Addresses, u.segments, t.node.Changes.Count.Load(), time.Now()}, p.basis
	isFresh := t.node.Changes.Watching.Load() && last.changeCount == now.changeCount && now.at.Sub(last.at) < p.checkInterval()
	isSame := last.nodes == now.nodes && slices.Equal(last.from, now.from) && slices.Equal(last.segments, now.segments)
	names := now.nodes.TakeChanged()
	if !isFresh || !isSame {
		names, p.basis = slices.AppendSeq(now.nodes.Names(), maps.Keys(p.byNode)), now
		slices.Sort(names)
		names = slices.Compact(names)
	}
	rowvisits.Add(len(names))
	for _, name := range names {
		p.set(name, t.planNode(now.nodes.Get(name), o.Addresses, u))
	}
}

func (t *Tunnel) planNode(n datapath.Peer, from []netip.Addr, u *underlay) plannedNode {
	planned := plannedNode{hops: map[netip.Prefix]hop{}}
	for _, a := range n.Addresses {
		planned.distant = planned.distant || (a.Is4() && u.linkTo(a) == 0)
		if i := slices.IndexFunc(from, func(own netip.Addr) bool { return own.Is4() == a.Is4() }); i >= 0 {
			planned.ways = append(planned.ways, t.waysTo(a, from[i])...)
		}
	}
	for _, r := range slices.Concat(n.Ranges, n.Direct) {
		planned.hops[r.Masked()] = hop{}
	}
	for _, r := range n.Direct {
		if i := slices.IndexFunc(n.Addresses, func(a netip.Addr) bool { return a.Is4() == r.Addr().Is4() && u.linkTo(a) != 0 }); i >= 0 {
			planned.hops[r.Masked()] = hop{u.linkTo(n.Addresses[i]), n.Addresses[i]}
		}
	}
	return planned
}

func (p *plan) set(name string, is plannedNode) {
	if p.byNode == nil {
		p.byNode, p.ways, p.claims = map[string]plannedNode{}, map[way]int{}, map[netip.Prefix][]claim{}
		p.unwritten, p.want = map[netip.Prefix]wanted{}, map[netip.Prefix]hop{}
	}
	was := p.byNode[name]
	p.count(was, -1)
	p.count(is, 1)
	p.byNode[name] = is
	if len(is.ways)+len(is.hops) == 0 && !is.distant {
		delete(p.byNode, name)
	}
	for to := range was.hops {
		p.claims[to] = slices.DeleteFunc(p.claims[to], func(c claim) bool { return c.node == name })
	}
	for to, h := range is.hops {
		p.claims[to] = append(p.claims[to], claim{name, h})
		slices.SortFunc(p.claims[to], func(a, b claim) int { return strings.Compare(a.node, b.node) })
		p.decide(to)
	}
	for to := range was.hops {
		p.decide(to)
	}
}

func (p *plan) count(n plannedNode, by int) {
	for _, w := range n.ways {
		p.ways[w] += by
		if p.ways[w] == 0 {
			delete(p.ways, w)
		}
	}
	if n.distant {
		p.distant += by
	}
	for _, h := range n.hops {
		if h == (hop{}) {
			p.tunnelled += by
		}
	}
}

// decide chooses the route to a range. If several nodes have the range, the tunnel wins, and else the last name.
func (p *plan) decide(to netip.Prefix) {
	var is wanted
	for _, c := range p.claims[to] {
		if !is.exists || is.hop != (hop{}) {
			is = wanted{c.hop, true}
		}
	}
	was := p.routeTo(to)
	if _, noted := p.unwritten[to]; !noted && was != is {
		p.unwritten[to] = was
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.want[to] = is.hop
	if !is.exists {
		delete(p.want, to)
		delete(p.claims, to)
	}
}

// routeTo may be called beside Ensure.
func (p *plan) routeTo(to netip.Prefix) (w wanted) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.hop, w.exists = p.want[to]
	return w
}

func (p *plan) allWays() []way { return slices.Collect(maps.Keys(p.ways)) }
