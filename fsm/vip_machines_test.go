package fsm

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const lanRouter, lanNode, lanFree = "203.0.113.1", "203.0.113.2", "203.0.113.3"

func lanPool() *eventpb.Event {
	return setPool("lan", "203.0.113.1-203.0.113.4", "2001:db8:113::1-2001:db8:113::4")
}

func announceAll() *eventpb.Event {
	return setEdge(eventpb.EdgeKind_L2_POLICY, "all", &eventpb.EdgeSet{L2Policy: &eventpb.L2Policy{LoadBalancerIps: true, ExternalIps: true}})
}

func behind(e *eventpb.Event, gateways ...string) *eventpb.Event {
	for _, a := range gateways {
		e.GetNodeJoined().Gateways = append(e.GetNodeJoined().Gateways, ip(a))
	}
	return e
}

func joinWorker(name string, addresses ...string) *eventpb.Event {
	e := join(name, addresses)
	e.GetNodeJoined().Worker = true
	return e
}

func withExternal(a string) serviceOption {
	return func(s *eventpb.ServiceSet) { s.ExternalIps = [][]byte{ip(a)} }
}

// inLAN returns a corrected state whose node n and its gateways have the two lowest addresses of lanPool in each family.
func inLAN(t *testing.T) *fold {
	t.Helper()
	f := newFold(t)
	f.ok(behind(join("n", []string{lanNode, "2001:db8:113::2"}), lanRouter, "2001:db8:113::1"), enableCorrections(CorrectionPoolsAroundNodes))
	return f
}

func TestPoolsLeaveOutMachines(t *testing.T) {
	type events = []*eventpb.Event
	local := join("m", nil)
	local.GetNodeJoined().LocalAddresses = [][]byte{ip(lanFree)}
	for name, c := range map[string]struct {
		events      events
		want        string
		total, used int
	}{
		"both families": {
			events{lanPool(), balanced("a", dualStack), balanced("b"), balanced("c")}, "a=.3 ::3, b=.4, c=!out_of_ips", 4, 3,
		},
		"a further address": {events{local, lanPool(), balanced("a")}, "a=.4", 3, 1},
		"wishes": {events{lanPool(), balanced("a", annotate("ips", lanRouter)), balanced("b", annotate("ips", lanNode))},
			"a=!already_allocated, b=!already_allocated", 4, 0},
		"a status before the pool": {events{balanced("a", has(lanRouter)), balanced("b", has(lanNode)), lanPool()}, "a=.3, b=.4", 4, 2},
		"a status after the pool":  {events{lanPool(), balanced("a", has(lanRouter)), balanced("a", has(lanRouter))}, "a=.3", 4, 1},
		"an external address":      {events{lanPool(), plainService("a", withExternal(lanNode))}, "a=", 4, 0},
		"a later node": {
			events{lanPool(), balanced("a"), join("m", []string{lanFree}), balanced("a", has(lanFree)), lanPool()}, "a=.3", 4, 1,
		},
		"a later gateway": {events{lanPool(), balanced("a"), behind(join("m", nil), lanFree), lanPool()}, "a=.3", 4, 1},
		"then the service goes": {
			events{lanPool(), balanced("a"), join("m", []string{lanFree}), deleteService("a"), balanced("b")}, "b=.4", 3, 1,
		},
		"a node leaves": {events{lanPool(), balanced("a", annotate("ips", lanNode)), leave("n")}, "a=.2", 8, 1},
		"a node moves": {
			events{lanPool(), balanced("a", annotate("ips", lanNode)), updateNode("n", []string{lanFree}, nil)}, "a=.2", 5, 1,
		},
		"a gateway changes": {
			events{lanPool(), balanced("a", annotate("ips", lanRouter)), behind(join("n", []string{lanNode, "2001:db8:113::2"}), lanFree)},
			"a=.1", 5, 1,
		},
		"another node keeps it": {events{lanPool(), behind(join("m", nil), lanRouter), balanced("a", annotate("ips", lanRouter)), leave("n")},
			"a=!already_allocated", 7, 0},
		"a lost address is taken": {
			events{lanPool(), balanced("a"), after(0, deletePool("lan")), join("m", []string{lanFree}), after(1, lanPool())}, "a=.4", 3, 1,
		},
		"a worker renumbers none": {events{balanced("a", has(lanFree)), move("n", lanFree), joinWorker("m", lanFree), lanPool()}, "a=.3", 4, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := inLAN(t)
			f.ok(c.events...)
			v := f.View()
			pool, _ := v.VIPConfig(eventpb.EdgeKind_ADDRESS_POOL, "lan")
			total, used := v.PoolUsage(pool)
			if got := addressesOfAll(v); got != c.want || total.Int64() != int64(c.total) || used != c.used {
				t.Errorf("got %s, %d of %d; want %s, %d of %d", got, used, total, c.want, c.used, c.total)
			}
			sameViews(t, "restored", restore(t, snapshot(t, v)).View(), v)
		})
	}
}

func TestWhoKeepsAnAddress(t *testing.T) {
	type events = []*eventpb.Event
	external := func() *eventpb.Event { return plainService("a", withExternal(lanFree)) }
	peer := joinWorker("m", lanFree)
	peer.GetNodeJoined().PeerAddress = lanFree + ":80"
	for name, c := range map[string]struct {
		events events
		ofNode bool
	}{
		"from a pool, then a worker":   {events{lanPool(), balanced("a"), joinWorker("m", lanFree)}, false},
		"also at the service's port":   {events{lanPool(), balanced("a"), peer, balanced("a", has(lanFree))}, false},
		"from a pool, then a voter":    {events{lanPool(), balanced("a"), join("m", []string{lanFree})}, false},
		"announced, then a worker":     {events{external(), move("n", lanFree), joinWorker("m", lanFree), move("", lanFree)}, false},
		"announced, then a voter":      {events{external(), move("n", lanFree), join("m", []string{lanFree})}, true},
		"a worker, then the service":   {events{joinWorker("m", lanFree), lanPool(), external()}, true},
		"not announced, then a worker": {events{external(), joinWorker("m", lanFree)}, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := inLAN(t)
			f.ok(c.events...)
			if _, ofNode := f.View().NodeWithAddress(netip.MustParseAddr(lanFree)); ofNode != c.ofNode {
				t.Errorf("it is the node's: %t", ofNode)
			}
			err := f.View().CheckPools()
			if (err == nil) != c.ofNode ||
				(err != nil && !strings.Contains(err.Error(), "node m has "+lanFree+", which the service default/a had first")) {
				t.Errorf("CheckPools: %v", err)
			}
		})
	}
}

// The correction must not make a node answer for the address of another one.
func TestPoolsAroundNodesRepair(t *testing.T) {
	f := newFold(t)
	f.ok(join("n", nil), announceAll(), setPool("lan", lanRouter+"-"+lanFree), balanced("a"), plainService("b", withExternal(lanNode)),
		move("n", lanRouter, lanNode), joinWorker("m", lanRouter, lanNode), balanced("a", has(lanRouter)))
	wide := lanPool()
	r, err := f.do(wide), f.View().CheckVIPConfig(wide.GetEdgeSet())
	rejectedAsBefore := r.Outcome == log.OutcomeRejected && !strings.Contains(r.Reason, "upgrade")
	if !rejectedAsBefore || !errors.Is(err, ErrPoolConflict) || !strings.Contains(err.Error(), "upgrade all nodes") {
		t.Errorf("by the old rule: %q, and %v", r.Reason, err)
	}
	for _, when := range []string{"before", "after"} {
		for _, a := range []string{lanRouter, lanNode} {
			if _, ofNode := f.View().NodeWithAddress(netip.MustParseAddr(a)); !ofNode {
				t.Errorf("%s the correction, %s is not the node's", when, a)
			}
		}
		f.ok(enableCorrections(CorrectionPoolsAroundNodes))
	}
	if got := addressesOfAll(f.View()); got != "a=.3, b=" {
		t.Errorf("got %s", got)
	}
	f.ok(lanPool())
	sameViews(t, "restored", restore(t, snapshot(t, f.View())).View(), f.View())
}

func TestRestoreTakesNoAddressOfAMachine(t *testing.T) {
	f := inLAN(t)
	f.ok(lanPool(), balanced("a"))
	x, _ := f.View().Service(ServiceRef{"default", "a"})
	o := f.serviceObject(x)
	f.ok(deleteService("a"), behind(join("m", nil), lanFree))
	err := f.restoreService(&change{rev: f.revision + 1, restoring: true}, o)
	if err == nil || !strings.Contains(err.Error(), "the gateway of node m has its address "+lanFree) {
		t.Errorf("got %v", err)
	}
}
