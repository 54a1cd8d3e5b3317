//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// fakeProxy returns prepared changes, one after the other, and records the calls.
type fakeProxy struct {
	status  link.Status
	changes []*link.Changes
	after   []uint64
	seeded  [][]*eventpb.DnsObserved
	loaded  []*link.Rules
	rules   string
}

func (p *fakeProxy) Status(context.Context) (link.Status, error) { return p.status, nil }
func (p *fakeProxy) Seed(_ context.Context, known []*eventpb.DnsObserved) error {
	p.seeded = append(p.seeded, known)
	p.status.Lost = false
	return nil
}

var errDone = errors.New("no more changes")

func (p *fakeProxy) Changes(_ context.Context, after uint64, _ time.Duration) (*link.Changes, error) {
	p.after = append(p.after, after)
	if len(p.changes) == 0 {
		return nil, errDone
	}
	c := p.changes[0]
	p.changes = p.changes[1:]
	return c, nil
}
func (p *fakeProxy) Repair(context.Context) (int, []link.Difference, error) { return 0, nil, nil }
func (p *fakeProxy) Verify(context.Context) (int, []link.Difference, error) { return 0, nil, nil }
func (p *fakeProxy) HandOver(context.Context) error                         { return nil }
func (p *fakeProxy) Learn(context.Context, link.Answer) error               { return nil }
func (p *fakeProxy) LoadRules(context.Context, *link.Rules) error {
	r, err := link.ReadRules(p.rules)
	p.loaded = append(p.loaded, r)
	return err
}

// stateLog is a log that only applies events to a state.
type stateLog struct{ *fsm.State }

func (l stateLog) AppendEach(_ context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	var out []log.Result
	for _, e := range events {
		b, err := log.Marshal(e)
		if err != nil {
			return nil, err
		}
		_, r, err := l.Apply(b)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// opens returns the addresses that the endpoint web has open for each name. "a.io. 10.0.0.1 -10.0.0.2" means
// one open address, and one that opened and closed again.
func opens(whole bool, lines ...string) link.Names {
	x := link.Names{Whole: whole, DnsNames: &eventpb.DnsNames{Ref: &eventpb.EndpointRef{Namespace: "d", Name: "web"}, Incarnation: 1}}
	for _, line := range lines {
		words := strings.Fields(line)
		n := &eventpb.DnsName{Name: words[0]}
		for _, w := range words[1:] {
			if passed, ok := strings.CutPrefix(w, "-"); ok {
				n.Closed = append(n.Closed, netip.MustParseAddr(passed).AsSlice())
			} else {
				n.Opened = append(n.Opened, netip.MustParseAddr(w).AsSlice())
			}
		}
		x.Names = append(x.Names, n)
	}
	return x
}

func dnsState(t *testing.T) stateLog {
	t.Helper()
	s := stateLog{fsm.New("c")}
	for i, payload := range []*eventpb.Event{
		{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n"}}},
		{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: "d", Name: "web"}, Incarnation: 1, Node: "n", Mac: []byte{2, 0, 0, 0, 0, 1},
		}}},
	} {
		payload.Actor, payload.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE}, &eventpb.Origin{Cluster: "c", Node: "n"}
		payload.Stream, _ = log.StreamOf(payload)
		if r, err := s.AppendEach(t.Context(), payload); err != nil || r[0].Outcome != log.OutcomeApplied {
			t.Fatalf("event %d: %+v, %v", i, r, err)
		}
	}
	return s
}

// learned returns the addresses that are open in a state.
func learned(v fsm.View) string {
	var out []string
	for n := range v.Names() {
		line := n.Name
		for _, a := range n.Addresses {
			line += " " + a.Addr.String()
		}
		out = append(out, line)
	}
	return strings.Join(out, ", ")
}

// Wherever the agent is interrupted, the log finally has the open addresses, and events only for real
// changes.
func TestDNSChangesAreShipped(t *testing.T) {
	s := dnsState(t)
	p := &fakeProxy{status: link.Status{Cluster: "c", Node: "n", Rules: 1}}
	d := &dnsFacts{log: s, view: s.View, proxy: p, cluster: "c", node: "n", logger: slog.New(slog.DiscardHandler)}
	last := uint64(0)
	ship := func(what string, whole bool, endpoints []link.Names, events int, want string) {
		t.Helper()
		last++
		p.changes = append(p.changes, &link.Changes{Last: last, Whole: whole, Endpoints: endpoints})
		before := s.View().Revision()
		if err := d.follow(t.Context()); !errors.Is(err, errDone) {
			t.Fatal(err)
		}
		if got := learned(s.View()); got != want {
			t.Errorf("%s: learned %q, want %q", what, got, want)
		}
		if got := int(s.View().Revision() - before); got != events {
			t.Errorf("%s: %d events, want %d", what, got, events)
		}
		if got := p.after[len(p.after)-1]; got != last {
			t.Errorf("%s: asked for what comes after %d, want %d", what, got, last)
		}
	}
	all := []link.Names{opens(true, "a.io. 10.0.0.1 10.0.0.2", "b.io. 10.0.0.3")}
	ship("at first", true, all, 1, "a.io. 10.0.0.1 10.0.0.2, b.io. 10.0.0.3")
	ship("once more", true, all, 0, "a.io. 10.0.0.1 10.0.0.2, b.io. 10.0.0.3")
	ship("one name", false, []link.Names{opens(false, "a.io. 10.0.0.2 10.0.0.4")}, 1, "a.io. 10.0.0.2 10.0.0.4, b.io. 10.0.0.3")
	ship("opened and closed", false, []link.Names{opens(false, "c.io. -10.0.0.9")}, 1, "a.io. 10.0.0.2 10.0.0.4, b.io. 10.0.0.3")
	ship("all of an endpoint", false, []link.Names{opens(true, "a.io. 10.0.0.2")}, 1, "a.io. 10.0.0.2")
	gone := opens(true, "a.io. 10.0.0.7")
	gone.Incarnation = 0
	ship("of an endpoint that is gone", false, []link.Names{gone}, 0, "a.io. 10.0.0.2")

	// If a proxy has lost its journal, the agent sends it the addresses in the log.
	p.status.Lost = true
	ship("nothing is open", true, nil, 1, "")
	if len(p.seeded) != 1 || len(p.seeded[0]) != 1 || p.seeded[0][0].Name != "a.io." || p.seeded[0][0].Addresses[0].ExpiresUnixNs != 0 {
		t.Errorf("seeded %+v", p.seeded)
	}

	// The log ignores an event that is based on an older state, and the agent compares again.
	old := s.View()
	ship("open", true, all, 1, "a.io. 10.0.0.1 10.0.0.2, b.io. 10.0.0.3")
	d.view = func() fsm.View { return old }
	p.changes = []*link.Changes{{Last: 1, Whole: true}, {Last: 2, Whole: true, Endpoints: all}}
	if err := d.follow(t.Context()); !errors.Is(err, errStaleDiff) {
		t.Errorf("from an older state: %v", err)
	}

	// The agent does not use a proxy of another node.
	p.status.Node = "m"
	if err := d.follow(t.Context()); !errors.Is(err, link.ErrOtherNode) {
		t.Errorf("another node's proxy: %v", err)
	}
}

// While the agent writes to the kernel, the proxy's rules cover both the old and the new rows.
func TestDNSRulesCoverBothSides(t *testing.T) {
	rules := func(names []string, row, table, class uint64) *link.Rules {
		return &link.Rules{
			Cluster: "c", Node: "n", Sets: [][]string{names},
			Endpoints: []link.Endpoint{{ID: 1, Namespace: "d", Name: "web", Incarnation: 1, Tables: []uint64{table}}},
			Rows:      []link.Row{{ID: row, Set: 0}, {ID: row + 100, Set: link.EveryName}},
			Classes:   []link.Class{{Table: table, ID: class, Set: 0}},
		}
	}
	path := filepath.Join(t.TempDir(), "rules")
	p := &fakeProxy{rules: path}
	d := &dnsRules{path: path, cluster: "c", node: "n", proxy: p, logger: slog.New(slog.DiscardHandler)}
	old, next := rules([]string{"a.io."}, 1, 10, 20), rules([]string{"b.io."}, 2, 11, 21)
	if err := d.write(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	both := mergeRules(old, next)
	if err := d.write(t.Context(), both); err != nil {
		t.Fatal(err)
	}
	want := &link.Rules{
		Cluster: "c", Node: "n", Sets: [][]string{{"b.io."}, {"a.io."}},
		Endpoints: []link.Endpoint{{ID: 1, Namespace: "d", Name: "web", Incarnation: 1, Tables: []uint64{11, 10}}},
		Rows:      []link.Row{{ID: 2, Set: 0}, {ID: 102, Set: -1}, {ID: 1, Set: 1}, {ID: 101, Set: -1}},
		Classes:   []link.Class{{Table: 11, ID: 21, Set: 0}, {Table: 10, ID: 20, Set: 1}},
	}
	same := cmp.Comparer(func(a, b netip.Addr) bool { return a == b })
	if diff := cmp.Diff(want, p.loaded[1], same); diff != "" {
		t.Errorf("rules of both sides (-want +got):\n%s", diff)
	}
	if !sameRules(mergeRules(next, next), next) {
		t.Error("rules united with themselves differ")
	}
}

// Changes are split into events that are small enough for the log. No address closes before it opens.
func TestDNSChangesAreDivided(t *testing.T) {
	s := dnsState(t)
	d := &dnsFacts{log: s, view: s.View, cluster: "c", node: "n", logger: slog.New(slog.DiscardHandler)}
	x := opens(true)
	a := netip.MustParseAddr("2001:db8::")
	for i := range 6 {
		n := &eventpb.DnsName{Name: fmt.Sprintf("n%d.io.", i)}
		for range 5000 {
			a = a.Next()
			n.Opened = append(n.Opened, a.AsSlice())
		}
		x.Names = append(x.Names, n)
	}
	passed := &eventpb.DnsName{Name: "passed.io."}
	for range 5000 {
		a = a.Next()
		passed.Closed = append(passed.Closed, a.AsSlice())
	}
	x.Names = append(x.Names, passed)
	n, err := d.append(t.Context(), difference(s.View(), "n", &link.Changes{Whole: true, Endpoints: []link.Names{x}}))
	if err != nil || n < 2 {
		t.Fatalf("%d events, %v", n, err)
	}
	open := 0
	for n := range s.View().Names() {
		open += len(n.Addresses)
	}
	if open != 6*5000 {
		t.Errorf("%d addresses are open", open)
	}
}

// Resolvers with a blocklist answer with 0.0.0.0. The log refuses that address, but must get the others.
func TestAnOddAnswerSpoilsNoOther(t *testing.T) {
	s := dnsState(t)
	d := &dnsFacts{log: s, view: s.View, cluster: "c", node: "n", logger: slog.New(slog.DiscardHandler)}
	x := opens(true)
	x.Names = []*eventpb.DnsName{
		{Name: "blocked.io.", Opened: [][]byte{{0, 0, 0, 0}}},
		{Name: "odd.io.", Chain: []string{"a b.io."}, Opened: [][]byte{{127, 0, 0, 1}, {192, 0, 2, 1}}},
		{Name: "usual.io.", Opened: [][]byte{{192, 0, 2, 2}}},
	}
	if _, err := d.append(t.Context(), difference(s.View(), "n", &link.Changes{Whole: true, Endpoints: []link.Names{x}})); err != nil {
		t.Fatal(err)
	}
	var got []string
	for n := range s.View().Names() {
		got = append(got, fmt.Sprint(n.Name, len(n.Addresses)))
	}
	if want := []string{"odd.io.1", "usual.io.1"}; !slices.Equal(got, want) {
		t.Errorf("the log has %q, want %q", got, want)
	}
}
