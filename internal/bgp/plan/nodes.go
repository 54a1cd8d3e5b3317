package plan

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/log/eventpb"
)

// groups has, for one View, the nodes that follow each configuration. They stand in for each other at its routers.
type groups map[*eventpb.BgpCluster]*fitness.Group

// setup returns the setup of a node, with its group.
func (g groups) setup(v fsm.View, node string) setup {
	s := newSetup(v, node)
	if len(s.offers) > 0 && g[s.config] == nil {
		g[s.config] = s.newGroup(v)
	}
	s.group = g[s.config]
	return s
}

func (s *setup) newGroup(v fsm.View) *fitness.Group {
	configs, own := s.configs, s.config // the group outlives the View
	return fitness.NewGroup(v, func(n *fsm.Node) bool { return (&setup{self: n, configs: configs}).chooseConfig() == own })
}

// Speaks reports whether a configuration selects a node.
func Speaks(v fsm.View, n *fsm.Node) bool {
	return (&setup{self: n, configs: configsOf(v)}).chooseConfig() != nil
}

// InUse reports whether a cluster has a configuration.
func InUse(v fsm.View) bool {
	for range v.VIPConfigs(eventpb.EdgeKind_BGP_CLUSTER) {
		return true
	}
	return false
}

// Advertisers returns the nodes that give some peer a route to an address of a service, sorted by name. withheld says
// why others with an advertisement for it do not. It leaves out those that only lack a backend, if any node has one.
func Advertisers(v fsm.View, x *fsm.Service, addr netip.Addr) (nodes []*fsm.Node, withheld map[string]string) {
	g, withheld, idle := groups{}, map[string]string{}, map[string]string{}
	if !InUse(v) {
		return nil, idle
	}
	for n := range v.Nodes() {
		name, s := n.Name, g.setup(v, n.Name)
		var claims []claim
		var a fitness.Address
		for _, sharer := range append([]*fsm.Service{x}, v.ServicesWithAddress(addr)...) { // the route serves all of them
			if len(claims) == 0 {
				claims, a = s.offered(v, sharer, addr)
			}
		}
		if len(claims) == 0 {
			continue
		}
		verdict := a.Evaluate(s.self)
		switch serves := a.Serves(verdict, a.Among(s.group)); {
		case !serves && verdict.NoBackend:
			idle[name] = verdict.Reason()
		case !serves:
			withheld[name] = verdict.Reason()
		case v.Condition(name).NoSession:
			withheld[name] = "node " + name + " has no known BGP session"
		default:
			nodes = append(nodes, s.self)
		}
	}
	if len(nodes)+len(withheld) == 0 {
		return nil, idle
	}
	return nodes, withheld
}

// Stale returns the prefixes that a node must not announce, since it has stopped following the log at an earlier View,
// and the reason for one of them. These are the ones that the log no longer gives it, and those for which its tables are
// wrong while one of the other nodes can serve them. The result is sorted. wrong is the reason for one that it keeps.
func Stale(then, now fsm.View, node string, others []string) (prefixes []netip.Prefix, reason, wrong string) {
	g, had := groups{}, Of(then, node).servicePrefixes()
	s, stale, keeps := g.setup(now, node), map[netip.Prefix]string{}, map[netip.Prefix]bool{}
	standIns := map[string]*setup{}
	canServe := func(name string, x *fsm.Service, addr netip.Addr) bool {
		if standIns[name] == nil {
			standIns[name] = new(newSetup(now, name))
		}
		return !now.Condition(name).NoSession && standIns[name].canServe(now, x, addr)
	}
	for x := range now.Services() {
		for _, addr := range addressesOf(x) {
			claims, a := s.offered(now, x, addr)
			if len(claims) == 0 {
				continue
			}
			verdict := a.Evaluate(s.self)
			verdict.Flaws &^= fitness.Stale
			if !a.Serves(verdict, a.Among(s.group)) {
				continue
			}
			why := fitness.Outdated(then, now, node, addr)
			for _, c := range claims {
				prefix, why := c.key.Prefix, why
				keeps[prefix] = true
				if why == "" && !had[prefix] {
					why = "has no route for " + x.Ref.String()
				}
				if why == "" || stale[prefix] != "" {
					continue
				}
				if slices.ContainsFunc(others, func(name string) bool { return canServe(name, x, addr) }) {
					stale[prefix] = why
				} else {
					wrong = cmp.Or(wrong, why)
				}
			}
		}
	}
	for prefix := range had {
		if !keeps[prefix] {
			stale[prefix] = "should no longer announce " + prefix.String()
		}
	}
	prefixes = slices.SortedFunc(maps.Keys(stale), netip.Prefix.Compare)
	if len(prefixes) > 0 {
		reason = stale[prefixes[0]]
	}
	return prefixes, reason, wrong
}

func (s *setup) canServe(v fsm.View, x *fsm.Service, addr netip.Addr) bool {
	claims, a := s.offered(v, x, addr)
	return len(claims) > 0 && a.Evaluate(s.self).Flaws < fitness.Stale
}
