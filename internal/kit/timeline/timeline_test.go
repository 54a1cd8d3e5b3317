package timeline_test

import (
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

var seeds = flag.Int("seeds", 1, "how many histories TestRowsEqualTheSlowWay generates")

func end(t testing.TB, words string) timeline.End {
	t.Helper()
	parsed, err := timeline.ParseEnd(fsm.View{}, words)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// follow returns the result of a query over the records after a state.
func follow(t testing.TB, start fsm.View, records []log.Record, q timeline.Query) timeline.Result {
	t.Helper()
	state, line := fsm.Resume(start), timeline.New(q, timeline.NewEvaluator(0))
	line.Step(state, start.TimeNS())
	for _, r := range records {
		if _, _, err := state.Apply(r.Event); err != nil {
			t.Fatal(err)
		}
		line.Step(state, r.TimeNS)
	}
	result := line.Finish()
	if len(result.Failures) > 0 {
		t.Fatalf("%+v", result.Failures[0])
	}
	return result
}

// fact says that one peer reaches a port of another. A pod stands as its workload, and a client outside as its address.
type fact struct {
	from, to string
	via      timeline.Via
	port     verdict.PortRange
}

type facts map[fact]verdict.Limits

func (all facts) add(f fact, limits verdict.Limits) {
	if old, known := all[f]; !known || limits < old {
		all[f] = limits
	}
}

func port(protocol uint8, number uint16) verdict.PortRange {
	return verdict.PortRange{Protocol: protocol, First: number, Last: number}
}

var (
	samplePorts = []verdict.PortRange{
		port(policy.ProtoTCP, 53), port(policy.ProtoTCP, 79), port(policy.ProtoTCP, 80), port(policy.ProtoTCP, 443),
		port(policy.ProtoTCP, 444), port(policy.ProtoTCP, 8080), port(policy.ProtoUDP, 53), port(policy.ProtoUDP, 68),
		port(policy.ProtoICMP, 8), port(verdict.OtherProtocols, 0),
	}
	sampleAddresses = append([]string{"203.0.113.250", "2001:db8:ffff::1"}, genhistory.Outside...)
)

// slowWay asks about each pair of parties in one state.
type slowWay struct {
	t      testing.TB
	view   fsm.View
	tables verdict.TablesOf
	found  facts
}

func slowFacts(t testing.TB, view fsm.View) facts {
	s := slowWay{t, view, verdict.Remembered(verdict.Projected(view)), facts{}}
	for e := range view.AllEndpoints() {
		for _, addr := range []netip.Addr{e.IPv4, e.IPv6} {
			if addr.IsValid() {
				s.askAbout(verdict.Party{Endpoint: e, Addr: addr})
			}
		}
	}
	for x := range view.Services() {
		s.askThrough(x)
	}
	return s.found
}

func nameOf(e *fsm.Endpoint) string { return workload.NameOf(e.Ref.String()) }

func (s slowWay) askAbout(pod verdict.Party) {
	name, isRemote := nameOf(pod.Endpoint), pod.Endpoint.Cluster() != ""
	for e := range s.view.AllEndpoints() {
		if !isRemote || e.Cluster() == "" {
			replica := *e
			s.ask(fact{from: name, to: nameOf(e)}, pod, verdict.Party{Endpoint: &replica})
		}
	}
	if isRemote {
		return
	}
	for n := range s.view.Nodes() {
		peer := "node:" + n.Name
		if n.Name == pod.Endpoint.Node {
			peer = "host"
		}
		for _, addr := range n.Addresses {
			if !n.Left {
				s.ask(fact{from: name, to: peer}, pod, verdict.Party{Node: n, Addr: addr})
				s.ask(fact{from: peer, to: name}, verdict.Party{Node: n, Addr: addr}, pod)
			}
		}
	}
	for _, text := range sampleAddresses {
		outside := verdict.Party{Addr: netip.MustParseAddr(text)}
		s.ask(fact{from: name, to: text}, pod, outside)
		s.ask(fact{from: text, to: name, via: timeline.Via{Kind: timeline.Route}}, outside, pod)
		s.askHostPorts(outside, pod.Endpoint)
	}
}

// ask uses Reach for a pod that dials a node, since Ask does not know that the node may see another source.
func (s slowWay) ask(f fact, from, to verdict.Party) {
	for _, f.port = range samplePorts {
		q := verdict.Question{From: from, To: to, Protocol: f.port.Protocol, Port: f.port.First, NotLearned: genhistory.Names}
		judge := verdict.Ask
		if to.Node != nil && !s.isFrontend(q) {
			judge = verdict.Reach
		}
		a, err := judge(s.view, s.tables, q)
		if errors.Is(err, verdict.ErrFamily) {
			continue
		}
		if err != nil {
			s.t.Fatal(err)
		}
		if o, passes := a.Opening(); passes {
			s.found.add(f, o.Limits)
		}
	}
}

func (s slowWay) isFrontend(q verdict.Question) bool {
	_, _, ofService := s.view.ServiceAt(q.To.Addr, q.Port, q.Protocol)
	return ofService || len(s.view.HostFrontends(q.To.Node.Name, q.Port, q.Protocol)) > 0
}

func (s slowWay) askHostPorts(from verdict.Party, e *fsm.Endpoint) {
	n, _ := s.view.Node(e.Node)
	for _, p := range e.HostPorts {
		for _, addr := range slices.Concat(n.Addresses, n.LocalAddresses) {
			q := verdict.Question{From: from, To: verdict.Party{Addr: addr}, Protocol: p.Protocol, Port: p.Port}
			a, err := verdict.Reach(s.view, s.tables, q)
			if err != nil || !a.HostPort.IsValid() {
				continue
			}
			if o, passes := a.Opening(); passes {
				via := timeline.Via{Kind: timeline.HostPort, Port: p.Port}
				s.found.add(fact{from.Addr.String(), nameOf(a.To.Endpoint), via, o.PortRange}, o.Limits)
			}
		}
	}
}

func (s slowWay) askThrough(x *fsm.Service) {
	kinds := []timeline.ViaKind{timeline.ClusterIP, timeline.LoadBalancer, timeline.ExternalIP, timeline.NodePort}
	fresh := verdict.NewCache()
	fresh.Follow(s.view)
	for _, f := range s.view.Frontends(x) {
		via := timeline.Via{Kind: kinds[f.Kind], Service: x.Ref, Port: f.Port}
		if f.Kind != fsm.FrontendNode {
			via.Addr = f.Addr
		}
		for _, text := range sampleAddresses {
			from := verdict.Party{Addr: netip.MustParseAddr(text)}
			if from.Addr.Is6() != f.Addr.Is6() {
				continue
			}
			answers, err := fresh.Backends(from, x, f)
			if err != nil && !errors.Is(err, verdict.ErrFamily) {
				s.t.Fatal(err)
			}
			for _, a := range answers {
				o, passes := a.Opening()
				if passes && a.To.Endpoint != nil && a.To.Endpoint.Cluster() == "" {
					s.found.add(fact{text, nameOf(a.To.Endpoint), via, o.PortRange}, o.Limits)
				}
			}
		}
	}
}

// factsOf returns what some rows say about the samples in one state.
func factsOf(rows []timeline.Row, view fsm.View) facts {
	all := facts{}
	for _, r := range rows {
		has := func(p timeline.Period) bool { return p.Has(view.Revision()) }
		if !has(r.Period()) || slices.ContainsFunc(r.Pauses(), has) {
			continue
		}
		for _, from := range membersOf(view, r.From, r.To) {
			for _, to := range membersOf(view, r.To, r.From) {
				for _, p := range samplePorts {
					if slices.ContainsFunc(r.Ports, p.Overlaps) {
						all.add(fact{from, to, r.Via, p}, r.Limits)
					}
				}
			}
		}
	}
	return all
}

func membersOf(view fsm.View, p, other timeline.Peer) (all []string) {
	switch p.Kind {
	case timeline.DNSName:
		return nil
	case timeline.CIDR:
		for _, text := range sampleAddresses {
			has := func(cidr string) bool { return netip.MustParsePrefix(cidr).Contains(netip.MustParseAddr(text)) }
			if has(p.Name) && !slices.ContainsFunc(strings.Fields(p.Except), has) {
				all = append(all, text)
			}
		}
		return all
	case timeline.OtherNodes:
		for n := range view.Nodes() {
			for e := range view.Endpoints() {
				if !n.Left && nameOf(e) == other.Name && e.Node != n.Name {
					all = append(all, "node:"+n.Name)
				}
			}
		}
		return all
	}
	return []string{p.Name}
}

// The rows must say the same as a verdict for every pair at every revision.
func TestRowsEqualTheSlowWay(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			compareWithSlowWay(t, seed)
		})
	}
}

func compareWithSlowWay(t *testing.T, seed uint64) {
	h, err := genhistory.EveryKind(seed, 300)
	if err != nil {
		t.Fatal(err)
	}
	const start = 40
	isOutside := func(peer string) bool { return slices.Contains(sampleAddresses, peer) }
	cases := []struct {
		from, to string
		keeps    func(fact) bool
		rows     []timeline.Row
	}{
		{keeps: func(fact) bool { return true }},
		{to: "shop/web", keeps: func(f fact) bool { return f.to == "shop/web" }},
		{from: "shop/api", keeps: func(f fact) bool { return f.from == "shop/api" }},
		{from: "world", to: "namespace:shop", keeps: func(f fact) bool { return isOutside(f.from) && strings.HasPrefix(f.to, "shop/") }},
		{to: "198.51.100.0/28", keeps: func(f fact) bool { return f.to == "198.51.100.7" || f.to == "198.51.100.8" }},
	}
	for i, c := range cases {
		cases[i].rows = follow(t, h.Views[start], h.Records[start:], timeline.Query{From: end(t, c.from), To: end(t, c.to)}).Rows
	}
	for _, view := range h.Views[start:] {
		slow := slowFacts(t, view)
		for _, c := range cases {
			got := factsOf(c.rows, view)
			for f, want := range slow {
				if limits, has := got[f]; c.keeps(f) && (!has || limits != want) {
					t.Fatalf("%q to %q, revision %d: %+v passes with limits %d; the rows say %t, %d", c.from, c.to, view.Revision(), f, want, has, limits)
				}
			}
			for f := range got {
				if _, has := slow[f]; !has || !c.keeps(f) {
					t.Fatalf("%q to %q, revision %d: only the rows have %+v", c.from, c.to, view.Revision(), f)
				}
			}
		}
	}
	if !slices.ContainsFunc(cases[0].rows, func(r timeline.Row) bool { return len(r.Nodes) > 0 }) {
		t.Error("no change of this history has closed a row, so it proves too little")
	}
}
