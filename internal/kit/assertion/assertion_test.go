package assertion

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func manifest(spec string) string {
	return "{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: a}, spec: {" + spec + "}}"
}

func parse(t testing.TB, spec string) *eventpb.AssertionSet {
	t.Helper()
	sets, err := ReadFile(input.File{Name: "a.yaml", Text: []byte(manifest(spec))})
	if err != nil {
		t.Fatal(err)
	}
	return sets[0]
}

func TestAMistakeNamesItsField(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]string{
		"expect: only, to: db":                                "from: missing",
		"expect: sometimes, from: web, to: db":                "expect: give only, never or always",
		"expect: never, from: web":                            "to: missing",
		"expect: never, from: [], to: db":                     "from: missing",
		"expect: always, from: web, to: db":                   "ports: missing",
		"expect: always, from: world, to: db, ports: 80":      "from[0]: the clients of always must be pods",
		"expect: never, from: [web, example.com], to: db":     "from[1]: a connection cannot come from a DNS name",
		"expect: never, from: world, to: example.com":         "only the connections of pods",
		"expect: never, from: web, to: 10.0.0.0/33":           "to: ",
		"expect: never, from: web, to: db, ports: [80, 1e9]":  "ports[1]: ",
		"expect: never, from: {namespace: shop}, to: db":      "no space after a colon",
		"expect: never, from: web, to: db, port: 80":          "did you mean ports?",
		"expect: only, from: [web, null], to: db, ports: [a]": "ports[0]: ",
	} {
		_, err := ReadFile(input.File{Name: "a.yaml", Text: []byte(manifest(spec))})
		if !strings.Contains(fmt.Sprint(err), want) || !strings.Contains(fmt.Sprint(err), "a.yaml:1") {
			t.Errorf("%s: %v; want %q", spec, err, want)
		}
	}
}

func FuzzReadFile(f *testing.F) {
	f.Add(manifest("expect: only, from: [web, 'selector:a in (b)', 10.0.0.0/8], to: service:db, ports: [80, 53/udp]"))
	f.Fuzz(func(t *testing.T, text string) {
		sets, _ := ReadFile(input.File{Name: "a.yaml", Text: []byte(text)})
		for _, set := range sets {
			if r := CheckOne(fsm.New("default").View(), 0, &fsm.Assertion{Set: set}); len(r.Violations) > 0 {
				t.Errorf("an empty cluster violates %v", set)
			}
		}
	})
}

// shop has two nodes with the pods web-0, web-1, tool and db-0, and the Service db from port 80 to 5432.
type shop struct {
	*memlog.Log
	t *testing.T
}

func newShop(t *testing.T) shop {
	s := shop{memlog.New(t, "default"), t}
	for i, name := range []string{"n1", "n2"} {
		s.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { j.Addresses = [][]byte{{192, 168, 0, byte(1 + i)}} }))
	}
	for i, pod := range []string{"web-0", "web-1", "tool", "db-0"} {
		s.Node("n1", testevent.Endpoint("n1", pod, byte(1+i), func(e *eventpb.EndpointCreated) {
			app, _, _ := strings.Cut(pod, "-")
			e.Labels = map[string]string{"app": app, "pod": pod}
		}))
	}
	s.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref:             &eventpb.ServiceRef{Namespace: "default", Name: "db"},
		Type:            eventpb.ServiceType_CLUSTER_IP,
		ClusterIps:      [][]byte{netip.MustParseAddr("10.96.0.7").AsSlice()},
		Selector:        map[string]string{"app": "db"},
		SelectEndpoints: true,
		Ports:           []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: 80, TargetPort: 5432}},
	}}})
	return s
}

func (s shop) allow(app, rules string) log.Revision {
	s.Admin(testevent.Policies(s.t, fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s},
		spec: {endpointSelector: {matchLabels: {app: %[1]s}}, %s}}`, app, rules))...)
	return s.View().Revision()
}

func admits(peers string) string {
	return `ingress: [{` + peers + `, toPorts: [{ports: [{port: "5432", protocol: TCP}]}]}]`
}

func pods(label string) string { return admits("fromEndpoints: [{matchLabels: {" + label + "}}]") }

func (s shop) assert(spec string) {
	s.Admin(&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: parse(s.t, spec)}})
}

func describe(r *Result) string {
	words := []string{string(r.Worst())}
	for i := range r.Violations {
		words = append(words, Describe(r.Set, &r.Violations[i].Row))
	}
	for _, u := range r.Unchecked {
		words = append(words, u.Reason)
	}
	return strings.ReplaceAll(strings.Join(words, "; "), "default/", "")
}

func TestStates(t *testing.T) {
	t.Parallel()
	const byName = `egress: [{toFQDNs: [{matchName: api.example.com}]}]`
	for _, c := range []struct{ app, rules, spec, want string }{
		{"db", pods("app: web"), "expect: only, from: web, to: db", "kept"},
		{"db", pods("app: web"), "expect: only, from: [], to: db", "violated; web can reach db at 5432/TCP"},
		{"db", pods("app: web"), "expect: only, from: 'selector:pod=web-0', to: db", "violated; web can reach db at 5432/TCP"},
		{"db", pods("pod: web-0"), "expect: only, from: 'selector:pod=web-0', to: db", "kept"},
		{"db", pods("app: tool"), "expect: only, from: web, to: db, ports: 22", "kept"},
		{"db", pods("app: web"), "expect: only, from: [web, wep], to: db", "unmatched; wep matches nothing"},
		{"db", pods("app: web"), "expect: only, from: web, to: dbb", "unmatched; dbb matches nothing"},
		{"db", pods("app: db"), "expect: only, from: service:db, to: db", "kept"},
		{"db", admits("fromCIDR: [203.0.113.0/25]"), "expect: only, from: 203.0.113.0/24, to: db", "kept"},
		{"db", admits("fromCIDR: [203.0.113.0/25]"), "expect: only, from: world, to: db", "kept"},
		{
			"db", admits("fromCIDR: [203.0.113.0/24]"), "expect: only, from: 203.0.113.0/25, to: db",
			"violated; 203.0.113.0/24 can reach db at 5432/TCP",
		},
		{"db", admits("fromEntities: [remote-node]"), "expect: only, from: [], to: db", "violated; remote-node can reach db at 5432/TCP"},
		{"db", admits("fromEntities: [remote-node]"), "expect: only, from: remote-node, to: db", "kept"},
		{"db", admits("fromEntities: [remote-node]"), "expect: only, from: 'node:n2', to: db", "kept"},
		{"db", pods("app: web"), "expect: only, from: [web, 'node:n3'], to: db", "unmatched; node:n3 matches nothing"},

		{"db", pods("app: web"), "expect: never, from: [tool, world], to: db", "kept"},
		{"db", pods("app: web"), "expect: never, from: [web, 'namespace:default'], to: db", "violated; web can reach db at 5432/TCP"},
		{"db", pods("app: web"), "expect: never, from: web, to: service:db, ports: 80", "violated; web can reach db at 5432/TCP"},
		{"db", pods("app: web"), "expect: never, from: web, to: service:db, ports: 81", "unmatched; service:db has no pod behind these ports"},
		{"db", pods("app: web"), "expect: never, from: 'selector:app=x', to: db", "unmatched; selector:app=x matches nothing"},
		{"web", byName, "expect: never, from: web, to: other.example.com", "kept"},
		{
			"db", pods("app: web"), "expect: never, from: web, to: 10.96.0.0/16, ports: 80",
			"undecided; 10.96.0.0/16 has an address of a Service; write service:db",
		},
		{
			"web", `egress: [{toEndpoints: [{}]}]`, "expect: never, from: web, to: 10.96.0.7",
			"undecided; 10.96.0.7 has an address of a Service; write service:db",
		},
		{"web", byName, "expect: never, from: web, to: db.default", "undecided; db.default is also the name of a Service; write service:db"},
		{"web", byName, "expect: never, from: web, to: world, ports: 22", "violated; web can reach api.example.com at 22/TCP"},
		{
			"web", byName, "expect: never, from: web, to: 203.0.113.9",
			"undecided; web violates it if api.example.com has an address in 203.0.113.9",
		},

		{"db", pods("app: web"), "expect: always, from: web, to: db, ports: 5432", "kept"},
		{"db", pods("app: web"), "expect: always, from: web, to: service:db, ports: 80", "kept"},
		{"db", pods("app: web"), "expect: always, from: web, to: service:db, ports: [80, 81]", "unmatched; service:db has no port 81/TCP"},
		{"db", pods("app: web"), "expect: always, from: web, to: db, ports: [5432, 22]", "violated; web cannot reach db at 22/TCP"},
		{"db", pods("pod: web-0"), "expect: always, from: web, to: service:db, ports: 80", "violated; web cannot reach db at 5432/TCP"},
		{"web", byName, "expect: always, from: web, to: api.example.com, ports: 443", "kept"},
		{
			"web", byName, "expect: always, from: web, to: www.example.com, ports: 443",
			"violated; web cannot reach www.example.com at 443/TCP",
		},
	} {
		s := newShop(t)
		s.allow(c.app, c.rules)
		s.assert(c.spec)
		if got := describe(Check(s.View(), 0, nil)[0]); got != c.want {
			t.Errorf("%s\nunder %s:\n got %s\nwant %s", c.spec, c.rules, got, c.want)
		}
	}
}

func TestEachVersionHasItsViolations(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.allow("db", pods("app: web"))
	s.assert("expect: only, from: web, to: db")
	opened, closed, again := s.allow("db", pods("app: tool")), s.allow("db", pods("app: web")), s.allow("db", pods("app: tool"))
	s.assert("expect: only, from: [web, tool], to: db")
	c, state, began := NewChecker(timeline.NewEvaluator(0)), fsm.New("default"), 0
	c.OnViolation = func(Status) { began++ }
	for _, r := range s.Records {
		if _, _, err := state.Apply(r.Event); err != nil {
			t.Fatal(err)
		}
		c.Step(state, r.TimeNS)
	}
	results := c.Finish()
	var got []log.Revision
	for _, v := range results[0].Violations {
		got = append(got, v.Opened.Cause, v.Closed.Cause)
	}
	if diff := cmp.Diff([]log.Revision{opened, closed, again, s.View().Revision()}, got); diff != "" || began != 2 {
		t.Errorf("%d violations have begun; their causes:\n%s", began, diff)
	}
	if len(results) != 2 || results[1].Worst() != Kept {
		t.Errorf("the second version: %+v", results)
	}
}

func TestAChangeAddsOnlyNewViolations(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.allow("db", pods("app: tool"))
	s.assert("expect: only, from: db, to: db")
	before := s.View()
	s.allow("db", admits("fromEndpoints: [{matchLabels: {app: tool}}, {matchLabels: {app: web}}]"))
	effects := Compare(before, s.View(), 0)
	if len(effects) != 1 || len(effects[0].Added) != 1 || effects[0].Added[0].From.Name != "default/web" {
		t.Errorf("want only web: %+v", effects)
	}
}

// The statuses that a Checker keeps up to date equal those of a new Checker, at each revision.
func TestFollowingEqualsCheckingEachState(t *testing.T) {
	t.Parallel()
	var assertions []*fsm.Assertion
	for _, spec := range []string{
		"expect: only, from: [shop/api, 'selector:app=db', 198.51.100.0/28, remote-node], to: shop/web, ports: 80",
		"expect: only, from: ['service:shop/web', world], to: 'namespace:shop', ports: 8080",
		"expect: never, from: [world, 'namespace:default'], to: 'service:shop/web', ports: 80",
		"expect: always, from: 'namespace:shop', to: 'selector:app=web', ports: [80, 53/udp]",
		"expect: always, from: shop/api, to: 198.51.100.7, ports: 443",
	} {
		assertions = append(assertions, &fsm.Assertion{Set: parse(t, spec)})
	}
	seen := map[State]bool{}
	for seed := range uint64(2) {
		h, err := genhistory.EveryKind(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		state, evaluator := fsm.Resume(h.Views[0]), timeline.NewEvaluator(0)
		var trackers []*tracker
		for _, a := range assertions {
			trackers = append(trackers, newTracker(a, evaluator))
		}
		for i, r := range h.Records {
			if _, _, err := state.Apply(r.Event); err != nil {
				t.Fatal(err)
			}
			for _, following := range trackers {
				now := timeline.Stamp{Revision: r.Revision}
				fresh := newTracker(&following.Assertion, timeline.NewEvaluator(0))
				following.step(state, now)
				fresh.step(timeline.Fixed(h.Views[i+1]), now)
				if following.status != fresh.status {
					t.Fatalf("seed %d, revision %d, %v: %+v, want %+v", seed, r.Revision, fresh.Set, following.status, fresh.status)
				}
				seen[fresh.status.State] = true
			}
		}
	}
	if slices.ContainsFunc([]State{Kept, Unmatched, Violated}, func(s State) bool { return !seen[s] }) {
		t.Errorf("the histories have only the states %v", seen)
	}
}
