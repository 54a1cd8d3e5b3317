package audit

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

func TestReplayJudgesInTheNewestStateToo(t *testing.T) {
	t.Parallel()
	var (
		isolate = podPolicy("isolate", "server", "ingress: [{}]")
		allow   = podPolicy("allow", "server", "ingress: [{fromEndpoints: [{matchLabels: {app: client}}]}]")
		narrow  = strings.Replace(allow, "app: client", "app: other", 1)
		notDev  = podPolicy("dev", "server",
			"enableDefaultDeny: {ingress: false}, ingressDeny: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.env: dev}}]}]")
		dev    = func(m *memory) { m.namespace("shop", map[string]string{"env": "dev"}) }
		locked = func(m *memory) { m.apply(isolate); m.apply(allow) }
		client = map[string]string{"app": "client"}
	)
	// The client's egress is open in the first policy, and isolated only in the second.
	open := podPolicy("open", "client", "enableDefaultDeny: {egress: false}, egress: [{toEntities: [all]}]")
	closed := strings.Replace(open, "all", "host", 1)
	byName := podPolicy("names", "client",
		"egress: [{toFQDNs: [{matchName: api.example.com}]}, {toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '*'}]}}]}]")
	for name, c := range map[string]struct {
		since           func(*memory)
		to, other, want string
	}{
		"it needs a later policy": {
			since: func(m *memory) { m.apply(open); m.apply(podPolicy("jail", "client", "egress: [{}]")) }, other: closed, want: "80 denied",
		},
		"it differs at both times": {since: locked, other: narrow, want: "80 denied"},
		"nothing changes":          {since: locked, other: allow},
		"it is denied already":     {since: func(m *memory) { m.apply(isolate); dev(m) }, other: notDev},
		"the namespace's labels":   {since: dev, other: notDev, want: "80 denied"},
		"the pod's labels": {
			since: func(m *memory) { m.relabel("shop", "server", map[string]string{"app": "db"}) },
			other: podPolicy("db", "db", "ingress: [{}]"), want: "80 denied",
		},
		"a new address": {
			since: func(m *memory) { m.must(m.pod("two", "shop", "client", 9, client)); dev(m) }, other: notDev, want: "80 denied",
		},
		"all is gone, and another pod has the address": {since: func(m *memory) {
			m.remove("shop", "client")
			m.remove("shop", "server")
			m.must(m.leave("two"))
			m.must(m.pod("one", "default", "next", 5, nil))
			dev(m)
		}, other: notDev, want: "80 denied"},
		"the same HTTP rules, which came later": {since: func(m *memory) { m.apply(serverHTTP("{path: /a}")) }, other: notDev},
		"only HTTP rules are left": {since: func(m *memory) {
			m.apply(serverHTTP("{path: /a}"))
			m.apply(podPolicy("allow", "server", "ingress: [{toPorts: [{ports: [{port: '80'}]}]}]"))
		},
			other: strings.Replace(narrow, "ingress:", "enableDefaultDeny: {ingress: false}, ingress:", 1), want: "80 ? HTTP requests"},
		"a later name stays": {since: func(m *memory) { m.apply(byName) }, to: apiAddr, other: closed},
		"a later name may go": {since: func(m *memory) { m.apply(byName); m.apply(podPolicy("jail", "client", "egress: [{}]")) }, to: apiAddr,
			other: strings.Replace(closed, "name: open", "name: names", 1), want: "80 ? DNS responses"},
	} {
		m := twoPods(t)
		if c.to == "" {
			c.to = serverAddr
		}
		q := testRecordOf(m.flow(m.Newest(), clientAddr, c.to, 80, true))
		c.since(m)
		if got := findings(t, m, q, c.other); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Each flow that a plain verdict on the newest state finds cut is reported, and none is reported twice.
func TestReplayFindsWhatIsCutNow(t *testing.T) {
	t.Parallel()
	onlyNow := 0
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 43))
		m := newMemory(t)
		m.join("one", 1)
		for range 100 {
			m.churnAll(r)
		}
		what := PolicyOverride{
			Set:    parse(t, drawPolicy(r, "default")+"\n---\n"+drawPolicy(r, "shop")),
			Delete: []policy.Ref{{Kind: policy.KindCiliumClusterwideNetworkPolicy, Name: "c1"}},
		}
		head, other := m.Views[m.Newest()], supposed(t, m, m.Newest(), what)
		for range 60 {
			at := m.Newest() - log.Revision(r.IntN(25))
			q := drawQuestion(t, r, m.Views[at])
			q.Request = nil
			if q.From.Addr == q.To.Addr || q.To.Addr.As4()[0] != 10 || !askPlainly(t, m.Views[at], q).Allowed() {
				continue
			}
			f := m.flow(at, q.From.Addr.String(), q.To.Addr.String(), q.Port, true)
			got, err := (&Auditor{Past: m}).ReplayNode(t.Context(),
				NodeQuery{Record: &recording{flows: []flows.Flow{f}}, ToNS: 1 << 62, Override: what})
			if err != nil {
				t.Fatal(err)
			}
			groups := append(got.Shares[0].Groups, got.Shares[0].Undecided...)
			was, is := askPlainly(t, head, q), askPlainly(t, other, q)
			name := func(p verdict.Party) string {
				if p.Endpoint == nil {
					return ""
				}
				return p.Endpoint.Ref.String()
			}
			if name(was.From) != f.SrcName || name(was.To) != f.DstName {
				continue
			}
			cut, now := was.Allowed() && !is.Allowed(), len(groups) > 0 &&
				strings.HasPrefix(groups[0].Reason, ifAppliedNow) && groups[0].Missing == nil
			cutMissed, cutInvented := cut && len(groups) == 0, now && !cut
			if len(groups) > 1 || cutMissed || cutInvented {
				t.Errorf("seed %d, %s to %s at %d: cut is %t, but the groups are %+v", seed, q.From, q.To, at, cut, groups)
			}
			if now {
				onlyNow++
			}
		}
	}
	if onlyNow < 3 {
		t.Errorf("only %d flows differ in the newest state alone, so the test proves little", onlyNow)
	}
}

func TestReplayJudgesHealthChecks(t *testing.T) {
	t.Parallel()
	m := shop(t)
	m.serve(strings.Replace(dbService("clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 80}]"),
		"name: db", "name: db, annotations: {service.varve.net/health-check: 'http:9090/healthz'}", 1))
	for rules, want := range map[string]string{
		"ingress: [{fromEntities: [all]}], ingressDeny: [{toPorts: [{ports: [{port: '9090'}]}]}]": "9090 denied",
		"ingress: [{fromEntities: [all]}], ingressDeny: [{toPorts: [{ports: [{port: '80'}]}]}]":   "",
		"ingress: [{}]": "", // a node may always reach its own containers
	} {
		manifest := fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, "+
			"metadata: {name: db}, spec: {endpointSelector: {matchLabels: {app: db}}, %s}}", rules)
		if got := findings(t, m, testRecordOf(), manifest); got != want {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
		if got := findings(t, m, testRecordOf(), strings.Replace(manifest, "app: db", "far: 'yes'", 1)); got != "" {
			t.Errorf("%s: node one reports %q for a backend that node two checks", rules, got)
		}
	}
}

func TestReplayOfEndpointsInAuditMode(t *testing.T) {
	t.Parallel()
	deny, other := podPolicy("server", "server", "ingress: [{}]"), podPolicy("other", "client", "ingress: [{}]")
	for name, c := range map[string]struct {
		real, other, want string
		ended             bool
	}{
		"a new policy":           {other: deny, want: "80 ? " + missingAudit},
		"the policy on trial":    {real: deny, other: deny, want: "80 ? " + missingAudit},
		"another policy":         {real: deny, other: other},
		"the first HTTP rule":    {other: serverHTTP("{path: /a}"), want: "80 ? HTTP requests"},
		"audit mode has ended":   {other: deny, ended: true, want: "80 denied"},
		"the policy is in force": {real: deny, other: deny, ended: true},
	} {
		m := twoPods(t)
		audit := func(on bool) {
			m.seq++
			m.must(m.append(eventpb.Role_ROLE_NODE, "two", testevent.Endpoint("two", "server", 6, func(e *eventpb.EndpointCreated) {
				e.Ref.Namespace, e.Incarnation, e.Labels, e.PolicyAuditMode = "shop", m.seq, map[string]string{"app": "server"}, on
			})))
		}
		if audit(true); c.real != "" {
			m.apply(c.real)
		}
		q := testRecordOf(m.flow(m.Newest(), clientAddr, serverAddr, 80, true))
		if c.ended {
			audit(false)
		}
		if got := findings(t, m, q, c.other); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestReplayJudgesOpenConnectionsOnce(t *testing.T) {
	t.Parallel()
	m := twoPods(t)
	f := m.flow(m.Newest(), clientAddr, serverAddr, 80, true)
	for _, record := range [][]flows.Flow{nil, {f}} {
		q := testRecordOf(record...)
		q.Open = []flows.Key{f.Key, f.Key}
		if got := findings(t, m, q, podPolicy("other", "client", "ingress: [{}]")); got != "" {
			t.Errorf("a harmless change gives %q", got)
		}
		q.ToNS, q.Override.Set = m.now, parse(t, podPolicy("server", "server", "ingress: [{}]"))
		got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), q)
		oneGroup := err == nil && len(got.Shares) == 1 && len(got.Shares[0].Groups) == 1
		if !oneGroup || got.Shares[0].Groups[0].Flows != 1 {
			t.Errorf("with %d recorded flows: got %+v, %v; want one flow", len(record), got, err)
		}
	}
}

func TestReplayOfAnOpenConnectionWhoseClientIsUnknown(t *testing.T) {
	t.Parallel()
	m := twoPods(t)
	now := podPolicy("server", "server", "ingress: [{fromEntities: [all]}]")
	m.apply(now)
	q := testRecordOf()
	q.Open = []flows.Key{m.flow(m.Newest(), "0.0.0.0", serverAddr, 80, true).Key}
	for manifest, want := range map[string]string{
		now: "",
		podPolicy("other", "client", "ingress: [{}]"):                               "",
		podPolicy("out", "server", "egress: [{}]"):                                  "",
		podPolicy("deny", "server", "ingressDeny: [{fromCIDR: [198.51.100.0/24]}]"): "80 ? " + missingClient,
		podPolicy("server", "server", "ingress: [{fromCIDR: [198.51.100.0/24]}]"):   "80 ? " + missingClient,
	} {
		if got := findings(t, m, q, manifest); got != want {
			t.Errorf("%s: got %q, want %q", manifest, got, want)
		}
	}
}

func TestReplayOfOnlyTheChange(t *testing.T) {
	t.Parallel()
	var (
		isolate = podPolicy("isolate", "server", "ingress: [{}]")
		allow   = podPolicy("allow", "server", "ingress: [{fromEndpoints: [{matchLabels: {app: client}}]}]")
		other   = podPolicy("other", "server", "ingress: [{fromEndpoints: [{matchLabels: {app: other}}]}]")
	)
	for name, c := range map[string]struct {
		before, since []string
		change, want  string
	}{
		"a later policy allows it":     {since: []string{allow}, change: other},
		"an earlier change has cut it": {since: []string{other}, change: strings.Replace(other, "app: other", "app: third", 1)},
		"an earlier change lets it pass": {
			before: []string{isolate}, since: []string{allow}, change: strings.Replace(allow, "}}]", "}}, {matchLabels: {a: b}}]", 1),
		},
		"it cuts an old flow": {since: []string{allow}, change: strings.Replace(allow, "app: client", "app: other", 1), want: "80 denied"},
		"it cuts a new flow":  {before: []string{allow}, change: strings.Replace(allow, "app: client", "app: other", 1), want: "80 denied"},
		"an old drop passes":  {before: []string{isolate}, since: []string{other}, change: allow, want: "80 allowed"},
		"an old drop stays":   {before: []string{isolate}, since: []string{other}, change: strings.Replace(other, "app: other", "app: third", 1)},
	} {
		m := twoPods(t)
		for _, p := range c.before {
			m.apply(p)
		}
		q := testRecordOf(m.flow(m.Newest(), clientAddr, serverAddr, 80, !slices.Contains(c.before, isolate)))
		for _, p := range c.since {
			m.apply(p)
		}
		q.OnlyChange = true
		if got := findings(t, m, q, c.change); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
