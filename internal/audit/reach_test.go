package audit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	dbBackends = "selector: {app: db}, ports: [{port: 80}]"
	anyName    = "rules: {dns: [{matchPattern: '*'}]}"
)

func dbIngress(spec string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db}, spec: {endpointSelector: {matchLabels: {app: db}}, " +
		spec + "}}"
}

func forNodes(spec string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, spec: {nodeSelector: {}, " + spec + "}}"
}

// expectAnswer checks the result of a question, and a part of its caveat.
func expectAnswer(t *testing.T, m *memory, q Query, result verdict.Result, caveat string) {
	t.Helper()
	a, err := (&Auditor{Past: m}).Answer(t.Context(), q, m.Newest())
	if err != nil {
		t.Fatalf("%s to %s: %v", q.From, q.To, err)
	}
	if a.Result != result || !strings.Contains(finding.Text(a.Assumptions...), caveat) {
		t.Errorf("%s to %s: %s (%s) with the caveat %q; want %s with %q",
			q.From, q.To, a.Result, finding.Text(a.Conclusion...), finding.Text(a.Assumptions...), result, caveat)
	}
}

// joinWithRange adds the node three, which has a range for containers.
func (m *memory) joinWithRange() {
	m.must(m.append(eventpb.Role_ROLE_NODE, "three", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
		Name: "three", Addresses: [][]byte{{192, 0, 2, 3}}, EndpointCidrs: []string{"10.0.0.128/25"}, LocalAddresses: [][]byte{{10, 0, 0, 129}},
	}}}))
}

func TestAContainerIsItsNodeForThePolicyOfAnotherNode(t *testing.T) {
	m := shop(t)
	m.joinWithRange()
	m.apply(forNodes("ingress: [{fromEntities: [remote-node]}]"))
	expectAnswer(t, m, dialled(t, "web node:three 9100"), verdict.ResultAllowed, "")
	expectAnswer(t, m, dialled(t, "web 10.0.0.129 9100"), verdict.ResultPolicy, "") // the gateway
	changed := m.apply(forNodes("ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}]"))
	expectBlame(t, m, "web node:three 9100", verdict.ResultPolicy, changed)
	expectBlame(t, m, "web 192.0.2.3 9100", verdict.ResultPolicy, changed)
	expectAnswer(t, m, dialled(t, "web 10.0.0.129 9100"), verdict.ResultAllowed, "")
	expectAnswer(t, m, dialled(t, "web node:one 9100"), verdict.ResultAllowed, "")
}

func TestLoopbackMeetsNoPolicy(t *testing.T) {
	m := shop(t)
	m.serve(dbService("type: NodePort, clusterIP: 10.96.0.50, selector: {app: none}, ports: [{port: 80, nodePort: 30080}]"))
	m.apply(webEgress("egress: [{}]") + "\n---\n" + forNodes("egress: [{}]"))
	for _, q := range []string{
		"web 127.0.0.1 8080", "web ::1 8080", "web 127.0.0.1 30081", "web 127.0.0.1 30080/udp", "node:one 127.0.0.1 8080",
	} {
		expectAnswer(t, m, dialled(t, q), verdict.ResultAllowed, "loopback")
	}
	expectAnswer(t, m, dialled(t, "web 127.0.0.1 30080"), verdict.ResultNoService, "If a server in default/web listens")
	expectAnswer(t, m, dialled(t, "node:one 127.0.0.1 30080"), verdict.ResultNoBackend, "")
}

func TestNamesOfTheClustersDNS(t *testing.T) {
	m := shop(t)
	m.serve(dbService("clusterIP: None, " + dbBackends))
	names := []string{
		"db.default", "db-2.db", "db-2.db.default", "db-2.db.default.svc.cluster.local",
		"10-0-0-7.db.default.svc", "10-0-0-7.default.pod.cluster.local",
	}
	m.apply(webEgress("egress: [{toEndpoints: [{}]}]"))
	for _, name := range names {
		expectAnswer(t, m, dialled(t, "web "+name+" 80"), verdict.ResultAllowed, "")
	}
	closed := m.apply(dbIngress("ingress: [{}]"))
	m.apply(webEgress("egress: [{toEntities: [all]}]"))
	for _, name := range names {
		expectBlame(t, m, "web "+name+" 80", verdict.ResultPolicy, closed)
	}
	expectAnswer(t, m, dialled(t, "web db.default 80"), verdict.ResultPolicy, "search domains")
	expectAnswer(t, m, dialled(t, "web db.default. 80"), verdict.ResultAllowed, "no valid address")
	for _, name := range []string{"db-3.db.default.svc.cluster.local", "other.default.svc.cluster.local"} {
		if _, err := (&Auditor{Past: m}).Answer(t.Context(), dialled(t, "web "+name+" 80"), m.Newest()); !errors.Is(err, past.ErrAbsent) {
			t.Errorf("%s, which nobody has: %v", name, err)
		}
	}
}

func TestANewServiceBreaksNothing(t *testing.T) {
	m := shop(t)
	m.apply(dbIngress("ingress: [{}]"))
	created := m.serve(dbService("clusterIP: None, " + dbBackends))
	if why := expectBlame(t, m, "web db.default.svc.cluster.local 80", verdict.ResultPolicy, created); why.Flip.Before != Absent {
		t.Errorf("before the service, its name was %s", why.Flip.Before)
	}
	const doubt = "may never have worked. For what denies it, ask about db.default.svc.cluster.local."
	why, err := (&Auditor{Past: m}).Why(t.Context(), dialled(t, "web db.default 80"), m.Newest())
	if err != nil || !strings.Contains(finding.Text(why.Answer.Assumptions...), doubt) {
		t.Errorf("for a short name: %+v, %v", why, err)
	}
}

func TestTheAddressOfADeletedEndpoint(t *testing.T) {
	m := shop(t)
	m.joinWithRange()
	m.must(m.pod("three", "default", "db-3", 140, map[string]string{"app": "db"}))
	closed := m.apply(dbIngress("ingress: [{}]"))
	expectBlame(t, m, "web 10.0.0.140 80", verdict.ResultNoEndpoint, m.must(m.remove("default", "db-3")))
	m.must(m.pod("three", "default", "db-4", 140, map[string]string{"app": "db"}))
	expectBlame(t, m, "web 10.0.0.140 80", verdict.ResultPolicy, closed)
}

func TestARequestHasTheHostThatIsDialled(t *testing.T) {
	m := shop(t)
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	m.apply(dbIngress("ingress: [{toPorts: [{ports: [{port: '80', protocol: TCP}], " +
		"rules: {http: [{host: db.default.svc.cluster.local}, {host: 10.96.0.50}]}}]}]"))
	for _, c := range []struct {
		to, host, caveat string
		want             verdict.Result
	}{
		{"db.default.svc.cluster.local", "", "host db.default.svc.cluster.local,", verdict.ResultAllowed},
		{"10.96.0.50", "", "host 10.96.0.50,", verdict.ResultAllowed},
		{"db.default", "", "host db.default,", verdict.ResultRequestRefused},
		{"service:db", "", "Give --host", verdict.ResultRequestRefused},
		{"10.96.0.50", "other", "", verdict.ResultRequestRefused},
	} {
		q := dialled(t, "web "+c.to+" 80")
		q.Request = &policy.HTTPRequest{Method: "GET", Path: "/", Host: c.host, Header: func(string) []string { return nil }}
		expectAnswer(t, m, q, c.want, c.caveat)
	}
}

func TestAQueryMustReachTheDNSServer(t *testing.T) {
	rules := func(protocol string) string {
		return webEgress(
			"egress: [{toEndpoints: [{matchLabels: {app: db}}]}, {toFQDNs: [{matchName: a.example.com}]}, {toEndpoints: [{matchLabels: " +
				"{io.kubernetes.pod.namespace: kube-system}}], toPorts: [{ports: [{port: '53', protocol: " + protocol + "}], " + anyName + "}]}]")
	}
	m := shop(t)
	m.must(m.pod("two", "kube-system", "dns", 9, map[string]string{"app": "dns"}))
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	m.serve("{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}, " +
		"spec: {clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP}]}}")
	refusedBy := func(change, caveat string) {
		t.Helper()
		m.apply(rules("ANY"))
		expectAnswer(t, m, dialled(t, "web db.default.svc 80"), verdict.ResultAllowed, "")
		changed := m.apply(change)
		for _, q := range []string{"web db.default.svc 80", "web a.example.com 443"} {
			expectBlame(t, m, q, verdict.ResultDNSRefused, changed)
			expectAnswer(t, m, dialled(t, q), verdict.ResultDNSRefused, caveat)
		}
	}
	refusedBy(rules("TCP"), "UDP")
	refusedBy("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, "+
		"metadata: {name: dns, namespace: kube-system}, spec: {endpointSelector: {}, ingress: [{}]}}", "kube-dns")

	m.apply(webEgress("egress: [{toEntities: [cluster]}, {toCIDR: [169.254.20.10/32], toPorts: [{ports: [{port: '53'}], " + anyName + "}]}]"))
	expectAnswer(t, m, dialled(t, "web db.default.svc 80"), verdict.ResultAllowed, "kube-dns") // its DNS rule is for another server
}

func TestAFailedHealthCheckIsBlamedOnWhatStopsItsProbes(t *testing.T) {
	const (
		plain = "{apiVersion: v1, kind: Service, metadata: {name: db}, " +
			"spec: {clusterIP: 10.96.0.50, selector: {far: 'yes'}, ports: [{port: 80}]}}"
		open    = "ingress: [{fromEntities: [all]}]"
		blocked = open + ", ingressDeny: [{toPorts: [{ports: [{port: '9090'}]}]}]"
	)
	checked := strings.Replace(plain, "name: db", "name: db, annotations: {service.varve.net/health-check: 'http:9090/healthz'}", 1)
	for name, change := range map[string]func(*memory) log.Revision{
		"a policy":    func(m *memory) log.Revision { m.serve(checked); return m.apply(dbIngress(blocked)) },
		"a new check": func(m *memory) log.Revision { m.apply(dbIngress(blocked)); return m.serve(checked) },
		"the backend": func(m *memory) log.Revision { m.serve(checked); m.apply(dbIngress(open)); m.now += 600e9; return 0 },
	} {
		t.Run(name, func(t *testing.T) {
			m := shop(t)
			m.serve(plain)
			cause := change(m)
			m.apply(webEgress("egress: [{toEntities: [all]}]"))
			failed := m.must(m.append(eventpb.Role_ROLE_NODE, "two",
				&eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: &eventpb.BackendsChecked{
					Node: "two", Service: &eventpb.ServiceRef{Namespace: "default", Name: "db"}, Failed: addressList([]string{"10.0.0.7"}),
				}}}))
			if cause == 0 {
				expectBlame(t, m, "web 10.96.0.50 80", verdict.ResultNoBackend, failed)
				return
			}
			why := expectBlame(t, m, "web 10.96.0.50 80", verdict.ResultNoBackend, cause)
			if why.Trigger == nil || why.Trigger.Revision != failed || !strings.Contains(finding.Text(why.Answer.Conclusion...), "cnp/default/db") {
				t.Errorf("the trigger is %+v, want revision %d: %s", why.Trigger, failed, finding.Text(why.Answer.Conclusion...))
			}
		})
	}
}

func TestARepairedMistakeIsNoCause(t *testing.T) {
	const right = "clusterIP: 10.96.0.50, " + dbBackends
	m := shop(t)
	m.serve(dbService(right))
	typo := m.serve(dbService(strings.Replace(right, "app: db", "app: dbb", 1)))
	closed := m.apply(dbIngress("ingress: [{}]"))
	expectSecondCause(t, expectBlame(t, m, "web 10.96.0.50 80", verdict.ResultNoBackend, typo), closed)
	m.serve(dbService(right))
	why := expectBlame(t, m, "web 10.96.0.50 80", verdict.ResultPolicy, closed)
	if why.Trigger == nil || why.Trigger.Revision != typo || len(why.Diagnosis.Causes) != 1 {
		t.Errorf("the trigger is %+v, want revision %d; the causes are %+v", why.Trigger, typo, why.Diagnosis.Causes)
	}
}

// expectSecondCause checks that an answer names a later change that denies the connection too; 0: that it names none.
func expectSecondCause(t *testing.T, why *Why, second log.Revision) {
	t.Helper()
	if second == 0 {
		if finding.Text(why.Answer.Assumptions...) != "" {
			t.Errorf("undoing revision %d is enough, but: %s", why.Flip.Revision, finding.Text(why.Answer.Assumptions...))
		}
		return
	}
	want := fmt.Sprintf("Undoing revision %d is not enough. Without it, revision %d, by unix:uid=1000", why.Flip.Revision, second)
	if !strings.Contains(finding.Text(why.Answer.Assumptions...), want) {
		t.Errorf("the caveat lacks %q: %s", want, finding.Text(why.Answer.Assumptions...))
	}
	if !slices.ContainsFunc(why.Events, func(e Event) bool {
		return e.Revision == second && len(e.Roles) > 0
	}) {
		t.Errorf("the events lack revision %d: %+v", second, why.Events)
	}
}

func TestTwoCausesOverlap(t *testing.T) {
	const fromWeb = "ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}]"
	other := func(spec string) string { return strings.Replace(dbIngress(spec), "name: db", "name: other", 1) }
	for name, first := range map[string]func(*memory) log.Revision{
		"a policy": func(m *memory) log.Revision { return m.apply(dbIngress("ingress: [{}]")) },
		"a label": func(m *memory) log.Revision {
			return m.must(m.relabel("default", "web", map[string]string{"app": "new"}))
		},
	} {
		for _, second := range []string{
			other("ingressDeny: [{fromEntities: [all]}]"),
			strings.Replace(webEgress("egress: [{}]"), "{matchLabels: {app: web}}", "{}", 1),
		} {
			t.Run(name, func(t *testing.T) {
				m := shop(t)
				m.apply(dbIngress(fromWeb))
				broke := first(m)
				why := func() *Why { return expectBlame(t, m, "web db-2 80", verdict.ResultPolicy, broke) }
				m.apply(other("ingress: [{fromEntities: [world]}]")) // it isolates too, but the first rule would still allow web
				first(m)
				expectSecondCause(t, why(), 0)
				again := m.apply(second)
				m.must(m.pod("one", "default", "later", 9, nil))
				expectSecondCause(t, why(), again)
				m.apply(other("ingress: [{}]") + "\n---\n" + webEgress("egress: [{toEntities: [all]}]"))
				expectSecondCause(t, why(), 0)
			})
		}
	}
}

func TestANodeNeedsSocketsForServices(t *testing.T) {
	m := shop(t)
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	expectAnswer(t, m, dialled(t, "node:one 10.96.0.50 80"), verdict.ResultAllowed, "--bpf-lb-sock=false")
}

func TestAServiceDependsOnKubeProxy(t *testing.T) {
	m := shop(t)
	m.serve(dbService("type: NodePort, clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 80, nodePort: 30080}]"))
	m.apply(webEgress("egress: [{toEndpoints: [{matchLabels: {app: db}}]}]"))
	for question, want := range map[string]string{
		"node:one 10.96.0.50 80":     "This depends on kube-proxy: node one",
		"203.0.113.7 10.0.0.1 30080": "This depends on kube-proxy: node one",
		"node:two 10.96.0.50 80":     "This may depend on kube-proxy",
		"db-1 10.96.0.50 80":         "",
		"web 10.96.0.50 80":          "",
		"web db-2 80":                "",
	} {
		a, err := (&Auditor{Past: m, KubeProxyNode: "one"}).Answer(t.Context(), dialled(t, question), m.Newest())
		unwanted := err == nil && want == "" && finding.Text(a.Assumptions...) != ""
		if err != nil || !strings.Contains(finding.Text(a.Assumptions...), want) || unwanted {
			t.Errorf("%s: %+v, %v; want the caveat %q", question, a, err, want)
		}
	}
}
