package audit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// simpleOutcome answers a question at a View in the simplest way: with all tables of all nodes. partly says that the members
// of a set differ.
func simpleOutcome(t *testing.T, m *memory, q Query, at log.Revision, timeNS int64) (_ Outcome, partly bool) {
	t.Helper()
	view := m.Views[at]
	resolved, err := q.resolve(view)
	if errors.Is(err, past.ErrAbsent) {
		return Absent, false
	}
	if err != nil {
		t.Fatal(err)
	}
	resolved.TimeNS = timeNS
	answer, err := verdict.ReachAll(view, resolved, func(q verdict.Question) (*verdict.Answer, error) {
		return verdict.Reach(view, verdict.Projected(view), q)
	})
	switch {
	case errors.Is(err, verdict.ErrFamily):
		return Absent, false
	case err != nil:
		t.Fatalf("revision %d: %v", at, err)
	}
	return outcomeOf(answer), answer.Result == verdict.ResultSomeMembers
}

// tick is the time between two steps of a walk. Events happen at whole seconds, and learned
// addresses expire between two seconds.
const tick = int64(500 * time.Millisecond)

// walk judges at every revision and, after each, at every tick until the next revision.
func walk(t *testing.T, m *memory, q Query) (flips []Flip, seen [3]int) {
	t.Helper()
	before, wasPartly := simpleOutcome(t, m, q, 0, 0)
	judge := func(f Flip) {
		if after, partly := simpleOutcome(t, m, q, f.Revision, f.TimeNS); after != before || partly != wasPartly {
			f.Before, f.After = before, after
			before, wasPartly = after, partly
			flips = append(flips, f)
		}
		seen[before]++
	}
	for rev := log.Revision(1); rev <= m.Newest(); rev++ {
		at := m.Views[rev].TimeNS()
		if last := m.Views[rev-1].TimeNS(); rev > 1 && m.learns(q, rev-1) {
			for now := last + tick; now < at; now += tick {
				judge(Flip{Revision: rev - 1, TimeNS: now})
			}
		}
		judge(Flip{Revision: rev, TimeNS: at})
	}
	return flips, seen
}

// equalFlips checks that two lists hold the same flips, and that a flip without a record
// names what expired.
func equalFlips(t *testing.T, what string, m *memory, want, got []Flip) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(Flip{}, "Expired", "ReasonBefore", "Reason", "Text", "Lost", "Blamed")); diff != "" {
		t.Fatalf("%s (-walk +search):\n%s", what, diff)
	}
	for _, f := range got {
		if byRecord := m.Views[f.Revision].TimeNS() == f.TimeNS; byRecord != (f.Expired == nil) {
			t.Fatalf("%s: %+v", what, f)
		}
		for _, x := range f.Expired {
			if x.ExpiresNS != f.TimeNS || f.Cause() == 0 || f.Cause() > f.Revision {
				t.Fatalf("%s: %+v", what, f)
			}
		}
	}
}

// A search finds the same flips as a walk over every revision and every tick, for all kinds
// of parties: pods that come and go, addresses that move from one pod to another, nodes,
// the world and names.
func TestSearchEqualsWalk(t *testing.T) {
	port := func(s string) Port {
		p, err := ParsePort(s)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	var kinds [3]int
	expired := 0
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 1))
		m := newMemory(t)
		m.join("one", 1)
		for range 250 {
			if r.IntN(3) == 0 {
				m.talk(r)
			} else {
				m.churn(r)
			}
		}
		a := &Auditor{Past: m, span: 8}
		for _, q := range []Query{
			{From: named("default/web"), To: named("shop/db"), Port: port("80")},
			{From: named("shop/web"), To: named("shop/db"), Port: port("http")},
			{From: named("default/web"), To: named("web"), Port: port("http/tcp")},
			{From: named("10.0.0.4"), To: named("10.0.0.5"), Port: port("80/tcp")},
			{From: named("10.0.0.2"), To: named("shop/db"), Port: port("53/udp")},
			{From: named("192.0.2.7"), To: named("default/web"), Port: port("80")},
			{From: named("default/db"), To: named("192.0.2.200"), Port: port("80")},
			{From: named("shop/other"), To: named("fd00::6"), Port: port("8/icmp")},
			{From: named("shop/other"), To: named("fd00::6"), Port: port("128/icmpv6")},
			{From: named("web"), To: named("reserved:world"), Port: port("80")},
			{From: named("web"), To: named("192.0.2.7"), Port: port("80")},
			{From: named("web"), To: named("api.example.com"), Port: port("80")},
			{From: named("10.0.0.4"), To: named("www.example.com"), Port: port("80")},
			{From: named("shop/db"), To: named("2001:db8::7"), Port: port("80")},
		} {
			walk, seen := walk(t, m, q)
			for o, n := range seen {
				kinds[o] += n
			}
			var found []Flip
			if err := a.Flips(t.Context(), q, 0, m.Newest(), func(f Flip) error { found = append(found, f); return nil }); err != nil {
				t.Fatalf("seed %d, %v: %v", seed, q, err)
			}
			equalFlips(t, fmt.Sprintf("seed %d, %+v", seed, q), m, walk, found)
			for _, f := range found {
				expired += len(f.Expired)
			}
			m.DropUpTo(log.Revision(r.IntN(100)))
			for range 8 {
				at := m.Oldest() + log.Revision(r.IntN(int(m.Newest()-m.Oldest())+1))
				checkNext(t, a, m, q, at, m.Newest(), walk)
				checkLast(t, a, m, q, at, walk)
			}
			m.DropUpTo(0)
		}
	}
	for o, n := range kinds {
		if n == 0 {
			t.Errorf("no question ever had the outcome %s, so the test proves nothing", Outcome(o))
		}
	}
	if expired == 0 {
		t.Error("nothing ever expired, so the test proves nothing")
	}
}

func checkNext(t *testing.T, a *Auditor, m *memory, q Query, after, until log.Revision, walk []Flip) {
	t.Helper()
	q.SinceNS = m.Views[after].TimeNS() + tick
	var want []Flip
	for _, f := range walk {
		if f.TimeNS > q.SinceNS || f.Revision > after {
			want = append(want, f)
			break
		}
	}
	got, err := a.NextFlip(t.Context(), q, after, until)
	if err != nil {
		t.Fatal(err)
	}
	equalFlips(t, fmt.Sprintf("%+v, first after %d", q, after), m, want, flipList(got))
}

func checkLast(t *testing.T, a *Auditor, m *memory, q Query, at log.Revision, walk []Flip) {
	t.Helper()
	q.TimeNS = m.Views[at].TimeNS() + tick
	var want []Flip
	for i, f := range walk {
		if f.TimeNS <= q.TimeNS && f.TimeNS > m.Views[m.Oldest()].TimeNS() {
			want = walk[i : i+1]
		}
	}
	got, err := a.LastFlip(t.Context(), q, at)
	if err != nil {
		t.Fatal(err)
	}
	equalFlips(t, fmt.Sprintf("%+v, last at %d", q, at), m, want, flipList(got))
	outcome := Absent
	answer, err := a.Answer(t.Context(), q, at)
	if err == nil {
		outcome = outcomeOf(answer)
	} else if errors.Is(err, past.ErrAbsent) {
		err = nil
	}
	if want, _ := simpleOutcome(t, m, q, at, q.TimeNS); err != nil || outcome != want {
		t.Fatalf("%+v at %d: %s, %v; want %s", q, at, outcome, err, want)
	}
}

func flipList(f *Flip) []Flip {
	if f == nil {
		return nil
	}
	return []Flip{*f}
}

func TestFlipsOfAPolicyThatIsDeletedAndRecreated(t *testing.T) {
	m := newMemory(t)
	m.must(m.join("one", 1))
	m.must(m.pod("one", "default", "web", 5, map[string]string{"app": "web"}))
	m.must(m.pod("one", "default", "db", 6, map[string]string{"app": "db"}))
	guard := `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: guard}
spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{}]}`
	m.apply(guard)
	ref := policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "guard"}
	m.must(m.delete(ref))
	m.apply(guard)
	var got []string
	err := (&Auditor{Past: m}).Flips(t.Context(), Query{From: named("web"), To: named("db"), Port: Port{Protocol: 6, Number: 80}}, 0, m.Newest(), func(f Flip) error {
		got = append(got, fmt.Sprintf("%d %s", f.Revision, f.After))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"3 allowed", "4 denied", "5 allowed", "6 denied"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// The other cluster has the default pool, so the audit must know that this cluster has another one.
func TestFlipsInAClusterWithItsOwnPool(t *testing.T) {
	m := newMemory(t)
	m.must(m.append(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{
		Ipv4Pool: &eventpb.Pool{Cidr: "10.8.0.0/16"},
	}}}))
	m.must(m.join("one", 1))
	m.must(m.pod("one", "default", "web", 5, nil))
	m.must(m.append(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "east", OwnName: "default", Authority: []byte("authority"), Addresses: []string{"192.0.2.1:4747"}, Ranges: []string{"10.244.0.0/16"},
	}}}))
	m.must(m.pod("one", "default", "db", 6, nil))
	var got []string
	err := (&Auditor{Past: m}).Flips(t.Context(), Query{From: named("web"), To: named("db"), Port: Port{Protocol: 6, Number: 80}}, 0, m.Newest(), func(f Flip) error {
		got = append(got, fmt.Sprintf("%d %s", f.Revision, f.After))
		return nil
	})
	if diff := cmp.Diff([]string{"5 allowed"}, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
