package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/verdict"
)

// The addresses in these tests.
const (
	clientAddr, serverAddr = "10.0.0.5", "10.0.0.6"
	resolver, apiAddr      = "198.51.100.53", "203.0.113.7"
)

// twoPods has a client on node one and a server on node two.
func twoPods(t *testing.T) *memory {
	m := newMemory(t)
	m.join("one", 1)
	m.join("two", 2)
	m.must(m.pod("one", "shop", "client", 5, map[string]string{"app": "client"}))
	m.must(m.pod("two", "shop", "server", 6, map[string]string{"app": "server"}))
	return m
}

func podPolicy(name, app, rules string) string {
	return fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s, namespace: shop}, "+
		"spec: {endpointSelector: {matchLabels: {app: %s}}, %s}}\n", name, app, rules)
}

func serverPort(content string) string {
	return podPolicy("server", "server", "ingress: [{toPorts: [{ports: [{port: '80', protocol: TCP}], "+content+"}]}]")
}

func serverHTTP(rules string) string { return serverPort("rules: {http: [" + rules + "]}") }

// findings replays a record, and returns its groups as "PORT OUTCOME" or "PORT ? MISSING".
func findings(t *testing.T, m *memory, q NodeQuery, manifest string) string {
	t.Helper()
	q.Node, q.ToNS, q.Override = "one", m.now, PolicyOverride{Set: parse(t, manifest)}
	got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, s := range got.Shares {
		for _, g := range s.Groups {
			all = append(all, fmt.Sprint(g.Port, " ", g.Is))
		}
		for _, g := range s.Undecided {
			all = append(all, fmt.Sprint(g.Port, " ? ", strings.Join(g.Missing, ", ")))
		}
	}
	if got.Unexplained > 0 {
		all = append(all, "unexplained")
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), "; ")
}

func testRecordOf(all ...flows.Flow) NodeQuery { return NodeQuery{Record: &recording{flows: all}} }

func TestReplayOfAConnectionUnderRulesForItsContent(t *testing.T) {
	t.Parallel()
	audited := strings.Replace(serverHTTP("{path: /a}"), "namespace: shop",
		"namespace: shop, annotations: {policy.varve.net/audit-mode: Enabled}", 1)
	for name, c := range map[string]struct {
		real, other string
		alone       bool
		want        string
	}{
		"the first HTTP rule":        {other: serverHTTP("{path: /a}"), want: "80 ? HTTP requests"},
		"it may not be HTTP":         {other: serverHTTP("{}"), want: "80 ? HTTP requests"},
		"the first server name":      {other: serverPort("serverNames: [a.example]"), want: "80 ? TLS server name"},
		"audit mode refuses nothing": {other: audited},
		"another port":               {other: strings.Replace(serverHTTP("{}"), "'80'", "'81'", 1), want: "80 denied"},
		"a plain rule opens the port": {
			real: podPolicy("open", "server", "ingress: [{toPorts: [{ports: [{port: '80'}]}]}]"), other: serverHTTP("{}"),
		},
		"the requests are other flows":    {real: audited, other: serverHTTP("{path: /b}")},
		"the other node has the requests": {real: audited, other: serverHTTP("{path: /b}"), alone: true, want: "80 ? HTTP requests"},
		"the other node's rules stay":     {real: serverHTTP("{path: /b}"), other: serverHTTP("{path: /b}"), alone: true},
		"the first rule for DNS, anywhere": {
			other: podPolicy("dns", "client", "egress: [{toPorts: [{ports: [{port: '80'}], rules: {dns: [{matchName: a.example}]}}]}]"),
			want:  "80 ? DNS queries",
		},
		"a rule for every DNS name": {
			other: podPolicy("dns", "client", "egress: [{toPorts: [{ports: [{port: '80'}], rules: {dns: [{matchPattern: '*'}]}}]}]"),
		},
	} {
		m := twoPods(t)
		if c.real != "" {
			m.apply(c.real)
		}
		q := testRecordOf(m.flow(m.Newest(), clientAddr, serverAddr, 80, true))
		q.Alone = c.alone
		if findings(t, m, q, c.other) != c.want {
			t.Errorf("%s: got %q, want %q", name, findings(t, m, q, c.other), c.want)
		}
	}
}

func TestReplayOfARequest(t *testing.T) {
	t.Parallel()
	const team, token = "{path: '/a.*', headers: ['X-Team: blue']}", "{path: '/a.*', headers: [X-Token]}"
	long := "/a/" + strings.Repeat("x", 1024-3)
	for name, c := range map[string]struct {
		real, other, path, rule string
		query                   flows.Query
		denied                  bool
		want                    string
	}{
		"it may have had a query":          {real: "{}", other: "{path: /a}", want: "80 ? query string"},
		"it had none":                      {real: "{}", other: "{path: /a}", query: flows.WithoutQuery},
		"it had one":                       {real: "{}", other: "{path: /a}", query: flows.WithQuery, want: "80 denied"},
		"the rule reads the query":         {real: "{}", other: `{path: '/a\?id=1'}`, query: flows.WithQuery, want: "80 ? query string"},
		"the rule takes any query":         {real: "{}", other: `{path: '/a(\?.*)?'}`},
		"two rules take any query":         {real: "{}", other: `{path: /a}, {path: '/a\?.*'}`},
		"no query helps":                   {real: "{}", other: `{path: '/b(\?.*)?'}`, want: "80 denied"},
		"the old rule allowed no query":    {real: "{path: /a}", other: "{path: '/[a-z]'}"},
		"another method":                   {real: "{}", other: "{method: POST, headers: [X-Token]}", want: "80 denied"},
		"another host":                     {real: "{}", other: "{host: other}", want: "80 denied"},
		"a new header":                     {real: "{}", other: team, want: "80 ? header x-team"},
		"a header for another path":        {real: "{}", other: "{path: '/a.*'}, {path: /b, headers: [X-Token]}"},
		"a header that is only logged":     {real: "{}", other: "{headerMatches: [{name: x-team, value: blue, mismatch: LOG}]}"},
		"the old rule needed the header":   {real: team, other: "{headers: [X-Team]}"},
		"it needed another value":          {real: team, other: "{headers: ['X-Team: red']}", want: "80 denied"},
		"one of two old rules":             {real: team + "," + token, other: team, want: "80 ? header x-team"},
		"the record names the rule":        {real: team + "," + token, other: team, rule: "/a.* x-team=blue"},
		"refused for a header":             {real: team, other: "{path: '/a.*'}", denied: true, want: "80 allowed"},
		"refused again":                    {real: team, other: team + ", {path: /b}", denied: true},
		"the end of the path is missing":   {real: "{}", other: "{path: '/a/x*'}", path: long, want: "80 ? end of the path"},
		"no rule looks at the long path":   {real: "{}", other: "{method: GET}", path: long},
		"a long path, and one more rule":   {real: "{path: '/a/.*'}", other: "{path: '/a/.*'}, {path: /b}", path: long},
		"an odd path, and maybe a query":   {real: "{}", other: "{path: '/a/[^?]*'}", path: "/a//b", want: "80 ? query string"},
		"an odd path under a plain prefix": {real: "{}", other: "{path: '/a/.*'}", path: "/a//b"},
	} {
		m := twoPods(t)
		f := m.flow(m.apply(serverHTTP(c.real)), clientAddr, serverAddr, 80, !c.denied)
		f.Direction = abi.Ingress
		f.Request = flows.Request{Protocol: "http/1.1", Method: "GET", Path: cmp.Or(c.path, "/a"), Host: "server", Rule: c.rule, Query: c.query}
		if got := findings(t, m, testRecordOf(f), serverHTTP(c.other)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestReplayOfTLS(t *testing.T) {
	t.Parallel()
	m := twoPods(t)
	at := m.apply(serverPort("serverNames: [a.example]"))
	named, nameless := m.flow(at, clientAddr, serverAddr, 80, true), m.flow(at, clientAddr, serverAddr, 80, false)
	named.Request, nameless.Request = flows.Request{Protocol: "tls", Host: "a.example"}, flows.Request{Protocol: "tls"}
	for other, want := range map[string]string{
		serverPort("serverNames: ['*.example']"): "",
		serverPort("serverNames: [b.example]"):   "80 denied",
		serverHTTP("{}"):                         "80 denied",
		serverPort(""):                           "80 allowed",
	} {
		if got := findings(t, m, testRecordOf(named, nameless), other); got != want {
			t.Errorf("%s: got %q, want %q", other, got, want)
		}
	}
}

// egressRules returns a policy for the client. If names is empty, the policy has no DNS rule.
func egressRules(names, to string) string {
	if names != "" {
		names = "rules: {dns: [{matchPattern: '" + names + "'}]}"
	}
	return podPolicy("out", "client",
		"egress: [{toCIDR: ["+resolver+"/32], toPorts: [{ports: [{port: '53'}], "+names+"}]}, {"+to+", toPorts: [{ports: [{port: '443'}]}]}]")
}

const toWorld, toAPI, toOther = "toEntities: [world]", "toFQDNs: [{matchName: api.good.test}]", "toFQDNs: [{matchName: www.good.test}]"

const tieredAPI = `{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: api},
  spec: {tier: Admin, priority: 1, subject: {namespaces: {}}, egress: [{action: Accept, to: [{domainNames: [api.good.test]}]}]}}`

// lookUp returns the flows of a query that the proxy has let pass.
func (m *memory) lookUp(name string) []flows.Flow {
	connection := m.flow(m.Newest(), clientAddr, resolver, 53, true)
	query := connection
	query.Request = flows.Request{Protocol: flows.ProtocolDNS, Host: name, QueryType: typeA}
	return []flows.Flow{connection, query}
}

func TestReplayLearnsAddressesAsTheOtherPoliciesWould(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		real, other string
		// What the record and the log have.
		noQuery, unseen, late, unlogged, denied bool
		want                                    string
	}{
		"nothing changes":      {real: egressRules("*", toAPI), other: egressRules("*.good.test", toAPI)},
		"the DNS rule is lost": {real: egressRules("*", toAPI), other: egressRules("", toAPI), want: "443 denied"},
		"it refuses the name": {
			real: egressRules("*", toAPI), other: egressRules("*.other.test", toAPI), want: "443 denied; 53 denied",
		},
		"lost, and the query is too old": {real: egressRules("*", toAPI), other: egressRules("", toAPI), noQuery: true, want: "443 denied"},
		"kept, and the query is too old": {real: egressRules("*", toAPI), other: egressRules("*.good.test", toAPI), noQuery: true},
		"for another server": {
			real: egressRules("*", toAPI), other: strings.Replace(egressRules("*", toAPI), ".53/", ".54/", 1),
			noQuery: true, want: "443 ? DNS server that gave the address",
		},
		"the first toFQDNs": {real: egressRules("*", toWorld), other: egressRules("*", toAPI)},
		"the log is late":   {real: egressRules("*", toWorld), other: egressRules("*", toAPI), late: true},
		"the log has nothing yet": {
			real: egressRules("*", toWorld), other: egressRules("*", toAPI), unlogged: true, want: "443 ? DNS responses",
		},
		"toFQDNs for another name": {real: egressRules("*", toWorld), other: egressRules("*", toOther), want: "443 denied"},
		"toFQDNs opens a drop": {
			real: egressRules("*", toOther), other: egressRules("*", toAPI), late: true, denied: true, want: "443 allowed",
		},
		"dropped after the TTL": {real: egressRules("*", toAPI), other: egressRules("*", toAPI), denied: true},
		"no proxy saw the response": {
			real: egressRules("", toWorld), other: egressRules("*", toAPI), unseen: true, want: "443 ? DNS responses",
		},
		"a tier has its own DNS rule": {
			real: egressRules("", toWorld), other: egressRules("", toOther) + "---\n" + tieredAPI, unseen: true, want: "443 ? DNS responses",
		},
		"no proxy would see it": {real: egressRules("", toWorld), other: egressRules("", toAPI), unseen: true, want: "443 denied"},
		"the proxy would refuse the name": {
			real: egressRules("", toWorld), other: egressRules("*.other.test", toAPI), unseen: true, want: "443 denied; 53 ? DNS queries",
		},
	} {
		m := twoPods(t)
		m.apply(c.real)
		record := m.lookUp("api.good.test")
		learn := func() { m.must(m.observe("shop", "client", "api.good.test.", fsm.UntilClosed-1, apiAddr)) }
		switch {
		case c.unseen:
			record = record[:1]
		case c.noQuery:
			record = nil
		}
		if !c.unseen && !c.late && !c.unlogged {
			learn()
		}
		record = append(record, m.flow(m.Newest(), clientAddr, apiAddr, 443, !c.denied))
		if c.late {
			learn()
		}
		if got := findings(t, m, testRecordOf(record...), c.other); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// A connection may be in the record before its address is in the log.
func TestReplayAsksTheProxyForNewAddresses(t *testing.T) {
	t.Parallel()
	m := twoPods(t)
	q := testRecordOf(m.flow(m.apply(egressRules("*", toAPI)), clientAddr, apiAddr, 443, true))
	if got, want := findings(t, m, q, egressRules("*", toAPI)), "unexplained"; !strings.Contains(got, want) {
		t.Errorf("without the proxy: got %q, want %q", got, want)
	}
	q.Learned = func(_ fsm.EndpointRef, addr netip.Addr) []verdict.LearnedAddress {
		return []verdict.LearnedAddress{{Name: "api.good.test.", Addr: addr, ExpiresNS: m.now + 1}}
	}
	for other, want := range map[string]string{egressRules("*", toAPI): "", egressRules("", toAPI): "443 denied"} {
		if got := findings(t, m, q, other); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReplayKnowsWhenAnAddressWasLearned(t *testing.T) {
	t.Parallel()
	m := twoPods(t)
	before := m.flow(m.apply(egressRules("*", toWorld)), clientAddr, apiAddr, 443, true)
	m.namespace("shop", nil)
	record := m.lookUp("api.good.test")
	during := m.flow(m.must(m.observe("shop", "client", "api.good.test.", m.now+2e9, apiAddr)), clientAddr, apiAddr, 443, true)
	after := m.flow(m.must(m.forget("shop", "client", "api.good.test.", apiAddr)), clientAddr, apiAddr, 443, true)
	for want, connections := range map[string][]flows.Flow{
		"443 denied": {before}, "": {during}, "443 ? ends of earlier connections": {during, after},
	} {
		if got := findings(t, m, testRecordOf(slices.Concat(record, connections)...), egressRules("*", toAPI)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReplayOfWhatIsNotInTheRecord(t *testing.T) {
	t.Parallel()
	const nodes = "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, " +
		"metadata: {name: nodes}, spec: {nodeSelector: {}, ingress: [{fromEntities: [%s]}]}}\n"
	open, closed := podPolicy("a", "server", "ingress: [{fromEntities: [all]}]"), podPolicy("a", "server", "ingress: [{}]")
	m := twoPods(t)
	check := func(q NodeQuery, other, want string) {
		t.Helper()
		if got := findings(t, m, q, other); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	check(testRecordOf(), fmt.Sprintf(nodes, "cluster"), "0 ? connections of the node")
	check(NodeQuery{Record: &recording{gaps: []flows.Gap{{FromNS: 1, ToNS: 2}}}}, closed, "")
	check(NodeQuery{Record: &recording{gaps: []flows.Gap{{FromNS: 1, ToNS: 2, Overflowed: 3}}}}, closed, "0 ? events that were lost")

	// A summary has joined the connections before and after a second policy stopped allowing them.
	m.apply(open)
	joined := m.flow(m.apply(strings.Replace(open, "name: a", "name: b", 1)), clientAddr, serverAddr, 80, true)
	check(testRecordOf(joined), closed, "")
	joined.LastRevision = m.apply(strings.Replace(closed, "name: a", "name: b", 1))
	check(testRecordOf(joined), closed, "80 ? time of each connection")

	// The kernel was a revision behind.
	early := m.flow(m.apply(closed), clientAddr, serverAddr, 80, true)
	early.Direction = abi.Ingress
	check(testRecordOf(early), closed, "80 ? state at that time; unexplained")
	check(testRecordOf(early), egressRules("", toWorld), "80 ? state at that time; unexplained")
	check(testRecordOf(early), podPolicy("c", "nobody", "ingress: [{}]"), "unexplained")

	reply := m.flow(m.Newest(), serverAddr, clientAddr, 40000, false)
	reply.Reason = abi.PolicyRevoked
	check(testRecordOf(reply), open, "")

	m.apply(fmt.Sprintf(nodes, "all"))
	check(testRecordOf(), fmt.Sprintf(nodes, "cluster"), "")

	m.DropUpTo(m.Newest())
	check(testRecordOf(joined), closed, "80 ? state at that time")
}
