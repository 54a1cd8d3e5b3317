package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in effect*.go counts the connections that are open in one state and closed in another. It tries one pod of each
// workload, and one port of each range that the rules tell apart.

// Effect is what a change does to other connections. [varvev1.AuditEffect] explains the fields.
type Effect struct {
	Opens, Closes               int
	OtherRequests, OtherServers int
	AtLeast                     bool
	Examples                    []finding.Example
}

// Limits of a comparison.
const (
	maxFound    = 500
	maxProbes   = 100_000
	maxExamples = 3 // of each kind
)

// affectedPort is the first one of a range.
type affectedPort struct {
	protocol uint8
	number   uint16
}

// change is what happens to one port of a connection.
type change string

const (
	unchanged     change = ""
	opens         change = "opens"
	closes        change = "closes"
	otherRequests change = "allows other requests on"
	otherServers  change = "redirects"
)

type affectedConnection struct{ from, to string }

type comparison struct {
	was, is             fsm.View
	wasCache, isCache   *verdict.Cache
	changed             []*policy.Policy
	policiesOf          map[string][]*policy.Policy // by namespace, in both states
	parties, dialled    []*affectedPeer
	named               map[string]bool
	skippedNodes        bool
	failed              bool // some verdict is not known
	asked               map[affectedConnection][]affectedPort
	found               map[change]map[affectedConnection]string // with the ports
	probes, connections int
}

// CompareEffects returns what differs between two states with the same endpoints and nodes. It leaves out the connection of
// some answers, which are those of the question in both states.
func CompareEffects(ctx context.Context, was, is fsm.View, asked ...*verdict.Answer) (*Effect, error) {
	c := &comparison{
		was:        was,
		is:         is,
		wasCache:   verdict.NewCache(),
		isCache:    verdict.NewCache(),
		changed:    changedPolicies(was, is),
		policiesOf: map[string][]*policy.Policy{},
		named:      map[string]bool{},
		asked:      map[affectedConnection][]affectedPort{},
		found:      map[change]map[affectedConnection]string{opens: {}, closes: {}, otherRequests: {}, otherServers: {}},
	}
	c.wasCache.Follow(was)
	c.isCache.Follow(is)
	for p := range was.Policies() {
		c.policiesOf[p.Policy.Ref.Namespace] = append(c.policiesOf[p.Policy.Ref.Namespace], p.Policy)
	}
	for _, p := range c.changed {
		c.policiesOf[p.Ref.Namespace] = append(c.policiesOf[p.Ref.Namespace], p)
	}
	for _, a := range asked {
		c.leaveOut(a)
	}
	c.findParties()
	c.findServices()
	complete := c.compareAll(ctx)
	return c.effect(complete && !c.failed), ctx.Err()
}

func (c *comparison) leaveOut(a *verdict.Answer) {
	add := func(to string, number uint16) {
		key := affectedConnection{c.nameOf(a.From), to}
		c.asked[key] = append(c.asked[key], affectedPort{a.Protocol, number})
	}
	add(c.nameOf(a.To), a.Port)
	if a.Name != nil {
		add(strings.TrimSuffix(a.Name.Asked, "."), a.Port)
	}
	if a.Service != nil {
		add("service "+a.Service.Ref.String(), a.Service.Port)
		for _, b := range a.Service.Backends {
			add(c.nameOf(b.To), b.Port)
		}
	}
}

func (c *comparison) nameOf(p verdict.Party) string {
	n, isNode := c.was.NodeWithAddress(p.Addr)
	switch {
	case p.Endpoint != nil:
		return workload.NameOf(p.Endpoint.Ref.String())
	case p.Node != nil:
		return "node " + p.Node.Name
	case isNode:
		return "node " + n.Name
	case p.Addr.IsValid():
		return p.Addr.String()
	}
	return world
}

// compareAll returns false if it has stopped at a limit.
func (c *comparison) compareAll(ctx context.Context) bool {
	differing := slices.DeleteFunc(slices.Clone(c.parties), func(p *affectedPeer) bool { return !p.subject })
	for _, from := range c.parties {
		servers := differing
		if from.subject {
			servers = c.parties
		}
		for _, to := range slices.Concat(c.dialled, servers) {
			if c.probes >= maxProbes || c.connections >= maxFound || ctx.Err() != nil {
				return false
			}
			c.compare(from, to)
		}
	}
	return true
}

// compare tries all ports of a connection.
func (c *comparison) compare(from, to *affectedPeer) {
	key := affectedConnection{from.name, to.name}
	probe := c.prober(from, to)
	if probe == nil {
		return
	}
	asked := c.asked[key]
	edges := c.portsOf(from, to, asked)
	ranges := map[change][]string{}
	for i := 0; i < len(edges); {
		first, what := edges[i], unchanged
		for start := i; i < len(edges) && edges[i].protocol == first.protocol; i++ {
			next := unchanged
			if !slices.Contains(asked, edges[i]) {
				next = probe(edges[i])
			}
			if i > start && (next != what || to.was.IsService()) {
				break
			}
			what = next
		}
		ranges[what] = append(ranges[what], rangeText(first, edges[i:], to.was.IsService()))
	}
	delete(ranges, unchanged)
	for what, texts := range ranges {
		if _, counted := c.found[what][key]; !counted {
			c.found[what][key] = phrase.List(texts, maxExamples)
			c.connections++
		}
	}
}

// rangeText describes the ports from first to the next edge.
func rangeText(first affectedPort, rest []affectedPort, single bool) string {
	last := uint16(math.MaxUint16)
	if len(rest) > 0 && rest[0].protocol == first.protocol {
		last = rest[0].number - 1
	}
	protocol := strings.ToLower(policy.ProtocolName(first.protocol))
	if single || last == first.number {
		return fmt.Sprintf("%d/%s", first.number, protocol)
	}
	return fmt.Sprintf("%d-%d/%s", first.number, last, protocol)
}

// portsOf returns the ports at which the verdict of a connection may begin to differ, in order.
func (c *comparison) portsOf(from, to *affectedPeer, asked []affectedPort) (all []affectedPort) {
	if to.was.IsService() {
		for _, view := range []fsm.View{c.was, c.is} {
			if x, ok := view.Service(to.was.Service); ok {
				for _, p := range x.Set.Ports {
					all = append(all, affectedPort{uint8(p.Protocol), uint16(p.Port)})
				}
			}
		}
	} else {
		all = slices.Concat(c.edgesOf(from), c.edgesOf(to))
		for _, p := range asked {
			all = appendRange(all, p.protocol, p.number, p.number)
		}
	}
	slices.SortFunc(all, func(a, b affectedPort) int {
		return cmp.Or(cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.number, b.number))
	})
	return slices.Compact(all)
}

// edgesOf returns the first port in and after each range of a party's rules and named ports.
func (c *comparison) edgesOf(p *affectedPeer) []affectedPort {
	if p.edges != nil {
		return p.edges
	}
	p.edges = []affectedPort{{policy.ProtoTCP, 1}, {policy.ProtoUDP, 1}}
	for _, e := range []*fsm.Endpoint{p.was.Endpoint, p.is.Endpoint} {
		for _, named := range cmp.Or(e, new(fsm.Endpoint)).NamedPorts {
			p.edges = appendRange(p.edges, named.Protocol, named.Port, named.Port)
		}
	}
	for _, rule := range c.rulesOf(p) {
		for _, x := range rule.Ports {
			if x.Name == "" {
				p.edges = appendRange(p.edges, x.Protocol, x.First, x.Last)
			}
		}
	}
	return p.edges
}

func appendRange(edges []affectedPort, protocol uint8, first, last uint16) []affectedPort {
	if protocol != policy.ProtoICMP && protocol != policy.ProtoICMPv6 {
		first = max(first, 1)
	}
	edges = append(edges, affectedPort{protocol, first})
	if last < math.MaxUint16 {
		edges = append(edges, affectedPort{protocol, last + 1})
	}
	return edges
}

// passage is how far a port is open.
type passage struct {
	open     bool
	requests string // the rules that limit them
	clients  string // those of the world that pass, unless all do
	servers  string // the backends of a service, with their ports
}

func passageOf(sides ...*verdict.Side) passage {
	p := passage{open: true}
	for _, s := range sides {
		p.open = p.open && s.Allowed
		if s.Requests != nil && !s.Requests.Every && !s.Audited {
			p.requests += s.Requests.String()
		}
		if s.DNSRules != nil && *s.DNSRules != projections.EveryName {
			p.requests += s.DNSRules.String()
		}
	}
	if !p.open {
		return passage{}
	}
	return p
}

func changeOf(was, is passage) change {
	switch {
	case was == is:
		return unchanged
	case !was.open:
		return opens
	case !is.open:
		return closes
	case was.clients != is.clients && was.clients == "":
		return closes
	case was.clients != is.clients:
		return opens
	case was.servers != is.servers:
		return otherServers
	}
	return otherRequests
}

// prober returns the function that tries one port; nil if the connection cannot differ.
func (c *comparison) prober(from, to *affectedPeer) func(affectedPort) change {
	was := verdict.Question{From: from.was, To: to.was}
	is := verdict.Question{From: from.is, To: to.is}
	if to.addrs == nil {
		if from.name == world && to.was.IsService() {
			was.From.Identity, is.From.Identity = abi.IdentityWorld, abi.IdentityWorld
		} else if from.was.Endpoint == nil || (!from.subject && !to.peer) {
			return nil
		}
		return func(p affectedPort) change {
			return changeOf(c.reach(c.was, c.wasCache, was, p), c.reach(c.is, c.isCache, is, p))
		}
	}
	src, dst := commonFamily(from.addrs, to.addrs)
	if from == to || !src.IsValid() {
		return nil
	}
	was.From.Addr, is.From.Addr = src, src
	was.To.Addr, is.To.Addr = dst, dst
	mayDiffer := map[policy.Direction]bool{policy.Egress: from.subject || to.peer, policy.Ingress: to.subject || from.peer}
	return func(p affectedPort) change {
		// The tables of the other direction cost time, and most ports do not need them.
		for d, may := range mayDiffer {
			if may && c.passage(c.wasCache, was, p, d) != c.passage(c.isCache, is, p, d) {
				return changeOf(c.passage(c.wasCache, was, p, policy.Egress, policy.Ingress),
					c.passage(c.isCache, is, p, policy.Egress, policy.Ingress))
			}
		}
		return unchanged
	}
}

func commonFamily(clients, servers []netip.Addr) (src, dst netip.Addr) {
	for _, src := range clients {
		for _, dst := range servers {
			if src.IsValid() && dst.IsValid() && src.Is4() == dst.Is4() {
				return src, dst
			}
		}
	}
	return netip.Addr{}, netip.Addr{}
}

// passage asks about some directions. A connection that cannot exist, such as ICMPv6 over IPv4, is closed.
func (c *comparison) passage(cache *verdict.Cache, q verdict.Question, p affectedPort, directions ...policy.Direction) passage {
	c.probes++
	q.Protocol, q.Port = p.protocol, p.number
	var sides []*verdict.Side
	for _, d := range directions {
		side, err := cache.Side(d, &q)
		if err != nil {
			c.noteError(err)
			return passage{}
		}
		sides = append(sides, side)
	}
	return passageOf(sides...)
}

// noteError makes the counts lower bounds, unless err is nil or says that the connection cannot exist.
func (c *comparison) noteError(err error) {
	if err != nil && !errors.Is(err, verdict.ErrFamily) && !errors.Is(err, verdict.ErrParty) {
		c.failed = true
	}
}

// reach asks about a service or a DNS name.
func (c *comparison) reach(view fsm.View, cache *verdict.Cache, q verdict.Question, p affectedPort) passage {
	const cost = 25 // in probes of one direction
	c.probes += cost
	q.Protocol, q.Port = p.protocol, p.number
	a, err := verdict.ReachAll(view, q, cache.Reach)
	c.noteError(err)
	if err != nil || a.Refused() {
		return passage{}
	}
	found := passage{open: true}
	if a.Result == verdict.ResultSomeMembers {
		found.clients = finding.Text(a.Assumptions[len(a.Assumptions)-1])
	}
	for _, b := range cmp.Or(a.Service, new(verdict.Service)).Backends {
		found.servers += fmt.Sprintln(b.To, b.Port)
	}
	return found
}

func (c *comparison) effect(complete bool) *Effect {
	e := &Effect{Opens: len(c.found[opens]), Closes: len(c.found[closes]), OtherRequests: len(c.found[otherRequests])}
	e.OtherServers = len(c.found[otherServers])
	ofNode := false
	for _, what := range []change{closes, opens, otherServers, otherRequests} {
		var all []finding.Example
		for key, ports := range c.found[what] {
			all = append(all, finding.Example{Change: string(what), Client: key.from, Server: key.to, Port: ports})
			ofNode = ofNode || strings.HasPrefix(key.from, "node ") || strings.HasPrefix(key.to, "node ")
		}
		slices.SortFunc(all, func(a, b finding.Example) int {
			return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Server, b.Server))
		})
		e.Examples = append(e.Examples, all[:min(len(all), maxExamples)]...)
	}
	e.AtLeast = !complete || (c.skippedNodes && ofNode)
	return e
}
