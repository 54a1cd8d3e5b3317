package projections

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genpolicy"
	"github.com/varve-net/varve/internal/testkit/gentiers"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// checkBudget compares what x has spent and got back with what it has.
func (x *live) checkBudget(t testing.TB) {
	t.Helper()
	var want cost
	for _, table := range x.tables {
		bound := table.rowsBound(table.classes(), x.budget.limit)
		rows := budget{limit: x.budget.limit}
		if err := rows.spendRows(table.table, table.classes(), bound, x.ids); err != nil {
			t.Fatal(err)
		}
		if rows.spent[policyMapRows] > bound[policyMapRows] {
			t.Fatalf("table %x costs %v, above its bound %v", table.id, rows.spent, bound)
		}
		want = want.plus(rows.spent).plus(cost{ruleEntries: table.cost[ruleEntries]})
	}
	for _, s := range x.scopes {
		for _, c := range s.classes {
			want = want.plus(cost{peerMatches: c.members * len(c.tokens), classMapRows: c.members})
		}
	}
	if x.budget.spent != want {
		t.Fatalf("spent %v, but the tables cost %v", x.budget.spent, want)
	}
}

// repeated joins n items with commas.
func repeated(n int, item func(i int) string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = item(i)
	}
	return strings.Join(items, ",")
}

func cidrs(n int) string {
	return repeated(n, func(i int) string { return fmt.Sprintf("20.%d.%d.0/24", i/128, i%128*2) })
}

// toPorts returns n odd ports, from 1 on.
func toPorts(n int) string {
	return "toPorts: [" + repeated(n, func(i int) string { return fmt.Sprintf(`{ports: [{port: "%d", protocol: TCP}]}`, 1+2*i) }) + "]"
}

// egressOf sets a policy for the endpoints with a label app.
func (h *history) egressOf(app, rules string) {
	h.t.Helper()
	h.set(fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s}, "+
		"spec: {endpointSelector: {matchLabels: {app: %[1]s}}, egress: [%s]}}", app, rules))
}

func (h *history) set(manifest string) {
	h.t.Helper()
	e := testevent.Policies(h.t, manifest)[0]
	e.GetPolicySet().Manifest = "" // the event has no room for both forms
	testevent.Writer{T: h.t, Cluster: "default", State: h.state}.Admin(e)
}

// addPeers adds endpoints of another node. Each has the labels b0, b1 and so on for the bits of its number.
func (h *history) addPeers(n int, ports ...*eventpb.NamedPort) {
	w := testevent.Writer{T: h.t, Cluster: "default", State: h.state}
	w.Node("two", testevent.Node("two"))
	for i := range n {
		w.Node("two", testevent.Endpoint("two", fmt.Sprint("peer", i), 0, func(e *eventpb.EndpointCreated) {
			high, low := byte(i>>8), byte(i) //nolint:gosec // the low bytes
			e.Addresses, e.Mac, e.NamedPorts = [][]byte{{10, 1, high, low}}, []byte{2, 1, 0, 0, high, low}, ports
			for bit := range 16 {
				if i>>bit&1 == 1 {
					e.Labels[fmt.Sprint("b", bit)] = "set"
				}
			}
		}))
	}
}

func allocatedMiB(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

func nothingHeld() (*Tables, error) { return new(Tables), nil }

func lockedNames(t *Tables) (names []string) {
	for _, l := range t.Locked {
		names = append(names, fmt.Sprint(l.Direction, " of ", l.Endpoint.Name))
	}
	return names
}

// Each product that a small input can ask for locks its endpoint down, and takes little memory. Others keep their tables.
func TestAProductIsCountedBeforeItIsBuilt(t *testing.T) { //nolint:paralleltest // it counts the allocations of the process
	bit := func(i int) string { return fmt.Sprintf("{matchLabels: {b%d: set}}", i) }
	absent := func(i int) string { return fmt.Sprintf("{matchExpressions: [{key: k%d, operator: DoesNotExist}]}", i) }
	group := func(h *history, rules int) {
		h.set("{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g}, spec: {externalCIDRs: [" + cidrs(4096) + "]}}")
		h.egressOf("wide", repeated(rules, func(int) string { return "{toCIDRSet: [{cidrGroupRef: g}]}" }))
	}
	for name, c := range map[string]struct {
		first, later func(*history)
		tooMuch      resource
	}{
		"CIDRs and ports": {tooMuch: portClaims, later: func(h *history) {
			h.egressOf("wide", "{toCIDR: ["+cidrs(4096)+"], "+toPorts(4096)+"}")
		}},
		"fewer CIDRs and ports": {tooMuch: policyMapRows, later: func(h *history) {
			h.egressOf("wide", "{toCIDR: ["+cidrs(256)+"], "+toPorts(256)+"}")
		}},
		"later pods and ports": {tooMuch: portClaims, later: func(h *history) { h.addPeers(1024) }, first: func(h *history) {
			h.egressOf("wide", "{toEndpoints: ["+repeated(10, bit)+"], "+toPorts(4096)+"}")
		}},
		"selectors and pods": {tooMuch: peerMatches, first: func(h *history) { h.addPeers(1024) }, later: func(h *history) {
			h.egressOf("wide", "{toEndpoints: ["+repeated(2200, absent)+"]}")
		}},
		"selectors and named ports": {tooMuch: ruleEntries, later: func(h *history) {
			h.egressOf("wide", "{toEndpoints: ["+repeated(2048, absent)+"], toPorts: ["+
				repeated(2048, func(i int) string { return fmt.Sprintf("{ports: [{port: p%d, protocol: TCP}]}", i) })+"]}")
		}},
		"rules and a group":      {tooMuch: ruleEntries, later: func(h *history) { group(h, 400) }},
		"more rules and a group": {tooMuch: expandedPeers, later: func(h *history) { group(h, 4096) }},
		"CIDRs and DNS names": {tooMuch: contentBytes, later: func(h *history) {
			names := repeated(512, func(i int) string { return fmt.Sprintf("{matchName: %060d.%060d.example.com}", i, i) })
			h.egressOf("wide", "{toCIDR: ["+cidrs(4096)+`], toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [`+names+"]}}]}")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			h, p := newHistory(t), New("one")
			p.MaxRows = 10_000
			h.fact("one", testevent.Endpoint("one", "wide", 8))
			h.fact("one", testevent.Endpoint("one", "small", 9))
			h.egressOf("small", "{toCIDR: [192.0.2.0/24]}")
			if c.first != nil {
				c.first(h)
			}
			before, _, err := p.Update(h.state.View())
			if err != nil {
				t.Fatal(err)
			}
			c.later(h)
			var got *Tables
			mib := allocatedMiB(func() { got, _, err = p.UpdateOrLock(h.state.View(), func() (*Tables, error) { return before, nil }) })
			if err != nil || !slices.Equal(lockedNames(got), []string{"egress of wide"}) {
				t.Fatalf("locked: %v, %v", lockedNames(got), err)
			}
			why, ok := errors.AsType[*SizeError](got.Locked[0])
			named := ok && why.What == resourceNames[c.tooMuch]
			if !named || mib > 400 || got.Policy.Len() != 1 {
				t.Errorf("%d rows after allocating %d MiB: %v", got.Policy.Len(), mib, got.Locked[0])
			}
			t.Logf("allocated %d MiB", mib)
			for id, want := range map[uint32]abi.Verdict{got.Locked[0].id: abi.VerdictDeny, got.Locked[0].id + 1: abi.VerdictAllow} {
				a, err := got.Verdict(Question{Endpoint: id, Peer: got.PeerOf(netip.MustParseAddr("192.0.2.1")), Protocol: 6, Port: 1})
				if err != nil || a.Verdict != want {
					t.Errorf("endpoint %d: %v, %v", id, a.Verdict, err)
				}
			}

			h.egressOf("wide", "{toCIDR: [192.0.2.0/24]}")
			for range 2 { // the first update still builds from scratch
				got, _, err = p.Update(h.state.View())
				if err != nil || got.Policy.Len() != 2 {
					t.Fatalf("after the policy has shrunk: %v", err)
				}
			}
			liveOf(p).checkNoLeaks(t)
		})
	}
}

// Tables that fit one by one may not fit together. Then a new one does not displace a larger one that is enforced.
func TestEnforcedTablesKeepTheirRoom(t *testing.T) {
	t.Parallel()
	h, p := newHistory(t), New("one")
	p.MaxRows = 1000
	h.fact("one", testevent.Endpoint("one", "old", 8))
	h.egressOf("old", "{toCIDR: ["+cidrs(30)+"], "+toPorts(30)+"}")
	h.egressOf("new", "{toCIDR: ["+cidrs(20)+"], "+toPorts(20)+"}")
	enforced, _, err := p.Update(h.state.View())
	if err != nil {
		t.Fatal(err)
	}
	h.fact("one", testevent.Endpoint("one", "new", 9))
	for want, held := range map[string]*Tables{"egress of new": enforced, "egress of old": nil} {
		got, _, err := p.UpdateOrLock(h.state.View(), func() (*Tables, error) { return held, nil })
		if err != nil || !slices.Equal(lockedNames(got), []string{want}) {
			t.Errorf("locked: %v, %v; want %s", lockedNames(got), err, want)
		}
	}
	if _, _, err := p.Update(h.state.View()); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an audit gets tables that lack rows: %v", err)
	}
}

func TestTheNodeItselfIsNeverLocked(t *testing.T) {
	t.Parallel()
	h, p := newHistory(t), New("one")
	p.MaxRows = 100
	h.set("{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: host}, " +
		"spec: {nodeSelector: {}, egress: [{toCIDR: [" + cidrs(20) + "], " + toPorts(20) + "}]}}")
	if _, _, err := p.UpdateOrLock(h.state.View(), nothingHeld); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v, want ErrTooLarge", err)
	}
}

// A verdict about a table that no node could hold is still exact.
func TestVerdictsOfAWideTable(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	h.fact("one", testevent.Endpoint("one", "wide", 8))
	h.egressOf("wide", "{toCIDR: ["+cidrs(4096)+"], "+toPorts(4096)+"}")
	if _, err := Build(h.state.View(), "one"); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Build: %v", err)
	}
	for e := range h.state.View().Endpoints() {
		id, _ := h.state.View().Identity(e.Identity)
		w := &TrialWorkload{Identity: id}
		s, err := NewTrial(h.state.View(), []*TrialWorkload{w}).Subject("one", w, policy.Egress)
		if err == nil {
			_, err = s.Cases()
		}
		if !errors.Is(err, ErrTooLarge) {
			t.Errorf("a trial of all cases: %v", err)
		}
	}
	e, _ := h.state.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: "wide"})
	tables, err := BuildEndpoint(h.state.View(), e.Ref)
	if err != nil {
		t.Fatal(err)
	}
	for to, want := range map[string]bool{"20.31.254.1:8191": true, "20.31.254.1:8190": false, "20.31.255.1:8191": false} {
		at := netip.MustParseAddrPort(to)
		a, err := tables.Verdict(Question{Endpoint: e.ID, Peer: tables.PeerOf(at.Addr()), Protocol: policy.ProtoTCP, Port: at.Port()})
		if err != nil || (a.Verdict == abi.VerdictAllow) != want || (a.Row != nil) != want {
			t.Errorf("%s: %+v, %v", to, a, err)
		}
	}
}

// wantSameVerdictsOnDemand compares the answers of whole tables with those of postponed ones.
func wantSameVerdictsOnDemand(t *rapid.T, f input, node string) {
	built, err := build(f, node)
	if err != nil {
		t.Fatal(err)
	}
	f.onDemand = -1
	postponed, err := build(f, node)
	if err != nil || postponed.Policy.Len() > 0 {
		t.Fatalf("the tables are not postponed: %v", err)
	}
	var learned []uint64
	for row := range built.Learned.All() {
		learned = append(learned, row.Key.Class)
	}
	peers, ports := map[uint64]bool{}, slices.Clone(genpolicy.Ports)
	for row := range built.IPCache.All() {
		peers[row.Value.Peer] = true
	}
	for row := range built.Policy.All() {
		ports = append(ports, uint16(row.Key.PortBE[0])<<8|uint16(row.Key.PortBE[1]))
	}
	for e := range built.Endpoints.All() {
		for range 20 {
			q := Question{
				Endpoint: e.Key.ID, Direction: rapid.SampledFrom([]abi.Direction{abi.Egress, abi.Ingress}).Draw(t, "direction"),
				Peer:     rapid.SampledFrom(slices.Sorted(maps.Keys(peers))).Draw(t, "peer"),
				Protocol: rapid.SampledFrom([]uint8{6, 17, 1}).Draw(t, "protocol"),
				Port:     rapid.SampledFrom(ports).Draw(t, "port"), Learned: learned,
			}
			want, _ := built.Verdict(q) // the endpoint is known
			got, err := postponed.Verdict(q)
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("%+v: got %+v, %v; want %+v", q, got, err, want)
			}
		}
	}
}

func TestVerdictsOnDemandEqualThoseOfWholeTables(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) { wantSameVerdictsOnDemand(t, drawCluster(t).input, "one") })
}

func TestVerdictsOnDemandWithTiers(t *testing.T) {
	t.Parallel()
	gentiers.Check(t, 3, func(t *rapid.T) {
		wantSameVerdictsOnDemand(t, inputOf(gentiers.Draw(t).State.View()), gentiers.Nodes[0])
	})
}
