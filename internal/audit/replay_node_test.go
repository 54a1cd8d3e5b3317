package audit

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// churnAll is churn, with DNS answers, the modes of nodes, and policies for nodes and requests.
func (m *memory) churnAll(r *rand.Rand) {
	const head = "apiVersion: cilium.io/v2\nkind: CiliumClusterwideNetworkPolicy\nmetadata: {name: c1}\n"
	switch r.IntN(16) {
	case 0, 1:
		m.talk(r)
	case 2:
		node := pick(r, "one", "two")
		m.append(eventpb.Role_ROLE_NODE, node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
			Name: node, Addresses: [][]byte{{10, 0, 0, byte(1 + r.IntN(2))}}, PolicyAuditMode: r.IntN(3) == 0, KubeApiserver: r.IntN(3) == 0,
		}}})
	case 3:
		m.apply(head + pick(r,
			"spec: {nodeSelector: {}, ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}], egress: [{toEntities: [remote-node]}]}",
			"spec: {endpointSelector: {}, ingress: [{toPorts: [{ports: [{port: '80', protocol: TCP}], rules: {http: [{path: /a}]}}]}]}",
			"specs: [{endpointSelector: {matchLabels: {app: web}}, egress: [{toEntities: [kube-apiserver]}]}, "+
				"{endpointSelector: {matchLabels: {app: db}}, ingress: [{}]}]"))
	case 4, 5:
		m.pod(pick(r, "one", "two"), pick(r, "default", "shop"), pick(r, "web", "db", "other"),
			byte(3+r.IntN(5)), map[string]string{"app": pick(r, "web", "db")})
	default:
		m.churn(r)
	}
}

// drawQuestion returns a connection between two random addresses.
func drawQuestion(t *testing.T, r *rand.Rand, view fsm.View) verdict.Question {
	party := func() verdict.Party {
		p, err := verdict.ParseParty(view,
			pick(r, "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6", "10.0.0.7", "192.0.2.7", "192.0.2.200", "203.0.113.1"))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	q := verdict.Question{From: party(), To: party(), Protocol: 6, Port: pick[uint16](r, 80, 8080)}
	if r.IntN(5) == 0 {
		q.Request = &policy.HTTPRequest{Method: "GET", Path: pick(r, "/a", "/b"), Header: func(string) []string { return nil }}
	}
	return q
}

func askPlainly(t *testing.T, view fsm.View, q verdict.Question) *verdict.Answer {
	t.Helper()
	q.From, _ = verdict.ParseParty(view, q.From.Addr.String())
	q.To, _ = verdict.ParseParty(view, q.To.Addr.String())
	a, err := verdict.Reach(view, verdict.Projected(view), q)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// While the state changes, a Cache gives the verdicts, reasons and rules that tables built from scratch give.
func TestCachedVerdictsEqualPlainOnes(t *testing.T) {
	t.Parallel()
	reasons := map[verdict.Reason]int{}
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 41))
		m, cache := newMemory(t), verdict.NewCache()
		m.join("one", 1)
		for range 150 {
			m.churnAll(r)
			view := m.Views[m.Newest()]
			cache.Follow(view)
			for range 8 {
				q := drawQuestion(t, r, view)
				plain := askPlainly(t, view, q)
				for d, want := range []*verdict.Side{&plain.Egress, &plain.Ingress} {
					got, err := cache.Side(policy.Direction(d), &q)
					if err != nil {
						t.Fatal(err)
					}
					meaning := func(s *verdict.Side) string {
						return fmt.Sprint(s.Allowed, s.Audited, s.Reason, s.Rules, s.Isolated, s.Learned)
					}
					if meaning(got) != meaning(want) {
						t.Fatalf("seed %d, revision %d, %s to %s:%d, %s: got %s, want %s",
							seed, view.Revision(), q.From, q.To, q.Port, policy.Direction(d), meaning(got), meaning(want))
					}
					reasons[want.Reason]++
				}
			}
		}
	}
	for _, reason := range []verdict.Reason{verdict.ByRule, verdict.DefaultDeny, verdict.NotIsolated, verdict.ByRequest, verdict.Itself} {
		if reasons[reason] == 0 {
			t.Errorf("no verdict has the reason %q, so the test proves little", reason)
		}
	}
}

// Each end's record gives the changes that a plain replay finds, which builds all tables again for each connection.
func TestReplayNodeEqualsAPlainReplay(t *testing.T) {
	t.Parallel()
	changes := map[bool]int{} // by the new verdict
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 42))
		m := newMemory(t)
		m.join("one", 1)
		for range 150 {
			m.churnAll(r)
		}
		what := PolicyOverride{
			Set:    parse(t, drawPolicy(r, "default")+"\n---\n"+drawPolicy(r, "shop")),
			Delete: []policy.Ref{{Kind: policy.KindCiliumClusterwideNetworkPolicy, Name: "c1"}},
		}
		record, want := &recording{}, map[string]uint64{}
		for range 12 {
			at := log.Revision(1 + r.IntN(len(m.Records)))
			other := supposed(t, m, at, what)
			for range 25 {
				q := drawQuestion(t, r, m.Views[at])
				q.Request, q.TimeNS = nil, m.Views[at].TimeNS()
				if q.From.Addr == q.To.Addr || (q.To.Endpoint == nil && q.To.Addr.As4()[0] != 10) {
					continue // a replay also uses DNS answers that the log got later
				}
				was, is := askPlainly(t, m.Views[at], q), askPlainly(t, other, q)
				for d, side := range []verdict.Side{was.Egress, was.Ingress} {
					f := m.flow(at, q.From.Addr.String(), q.To.Addr.String(), q.Port, side.Allowed)
					f.Direction = abi.Direction(d)
					record.flows = append(record.flows, f)
					if was.Allowed() != is.Allowed() {
						want[fmt.Sprint(f.Direction == abi.Ingress, q.Port, is.Allowed())]++
						changes[is.Allowed()]++
					}
					if f.Verdict == flows.Dropped {
						break // the server sees nothing
					}
				}
			}
		}
		var judged, found int
		part, err := (&Auditor{Past: m}).ReplayNode(t.Context(),
			NodeQuery{Record: record, ToNS: 1 << 62, Override: what, Progress: func(j, f int) { judged, found = j, f }})
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]uint64{}
		for _, s := range part.Shares {
			for _, g := range s.Groups {
				if strings.HasPrefix(g.Reason, ifAppliedNow) {
					continue
				}
				got[fmt.Sprint(s.AtServer, g.Port, g.Is == Allowed)] += g.Events
			}
		}
		allJudged := found != 0 && judged == found
		if diff := cmp.Diff(want, got); diff != "" || part.Unexplained != 0 || !allJudged {
			t.Errorf("seed %d: %d unexplained, %d of %d judged, (-want +got):\n%s", seed, part.Unexplained, judged, found, diff)
		}
	}
	if changes[true] < 10 || changes[false] < 10 {
		t.Errorf("only %v flows differ, so the test proves little", changes)
	}
}

// The record of another node may name a revision that this log does not have yet.
func TestReplayNodeCountsFlowsAfterTheLog(t *testing.T) {
	t.Parallel()
	m := incident(t)
	f := m.flow(5, "10.0.0.5", "10.0.0.6", 8080, true)
	f.FirstRevision = m.Newest() + 1
	got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), NodeQuery{Record: &recording{flows: []flows.Flow{f}}, ToNS: 1 << 62})
	if err != nil || got.Unexplained != 1 {
		t.Errorf("got %+v, %v; want one unexplained event", got, err)
	}
}
