package audit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	dnsPods  = "toEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: kube-system, app: dns}}]"
	dnsPorts = "ports: [{port: 53, protocol: UDP}]"
)

func dnsService(spec string) string {
	return "{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}, " +
		"spec: {clusterIP: 10.96.0.53, selector: {app: dns}, " + spec + "}}"
}

// webQueries returns a policy with which web may reach db and a.example.com, and ask some servers for some names.
func webQueries(servers, port, pattern string) string {
	return webEgress(fmt.Sprintf("egress: [{toEndpoints: [{}]}, {toFQDNs: [{matchName: a.example.com}]}, "+
		"{%s, toPorts: [{ports: [{port: '%s'}], rules: {dns: [{matchPattern: '%s'}]}}]}]", servers, port, pattern))
}

// shopWithDNS is shop with the services db and kube-dns.
func shopWithDNS(t *testing.T) *memory {
	m := shop(t)
	m.must(m.pod("two", "kube-system", "dns", 9, map[string]string{"app": "dns"}, &eventpb.NamedPort{Name: "dns", Protocol: 17, Port: 53}))
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	m.serve(dnsService(dnsPorts))
	m.apply(webQueries(dnsPods, "53", "*"))
	return m
}

func (m *memory) deleteService(namespace, name string) log.Revision {
	deleted := &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: namespace, Name: name}}
	return m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: deleted}}))
}

// expectFlip checks the result of a question, and the revision at which the search finds its last change.
func expectFlip(t *testing.T, m *memory, question string, result verdict.Result, at log.Revision) {
	t.Helper()
	expectAnswer(t, m, dialled(t, question), result, "")
	why, err := (&Auditor{Past: m}).Why(t.Context(), dialled(t, question), m.Newest())
	if err != nil || why.Flip == nil || why.Flip.Revision != at {
		t.Errorf("%s: %+v, %v; want a flip at revision %d", question, why, err, at)
	}
}

func TestANameNeedsTheClustersDNS(t *testing.T) {
	rule := func(servers string) func(*memory) log.Revision {
		return func(m *memory) log.Revision { return m.apply(webQueries(servers, "53", "*")) }
	}
	for name, change := range map[string]func(*memory) log.Revision{
		"another label":     rule(strings.Replace(dnsPods, "app: dns", "app: coredns", 1)),
		"another namespace": rule("toEndpoints: [{}]"),
		"the cluster IP":    rule("toCIDR: [10.96.0.53/32]"),
		"only the world": func(m *memory) log.Revision {
			return m.apply(webEgress("egress: [{toEndpoints: [{}]}, {toEntities: [world]}]"))
		},
		"no backend": func(m *memory) log.Revision { return m.must(m.remove("kube-system", "dns")) },
		"no service": func(m *memory) log.Revision { return m.deleteService("kube-system", "kube-dns") },
		"no port":    func(m *memory) log.Revision { return m.serve(dnsService("ports: [{port: 53}]")) },
		"the target port": func(m *memory) log.Revision {
			return m.serve(dnsService("ports: [{port: 53, protocol: UDP, targetPort: 5353}]"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := shopWithDNS(t)
			expectAnswer(t, m, dialled(t, "web db.default 80"), verdict.ResultAllowed, "")
			expectAnswer(t, m, dialled(t, "web a.example.com 443"), verdict.ResultNotLookedUp, "")
			changed := change(m)
			expectFlip(t, m, "web db.default 80", verdict.ResultDNSRefused, changed)
			expectAnswer(t, m, dialled(t, "web a.example.com 443"), verdict.ResultDNSRefused, "")
			expectAnswer(t, m, dialled(t, "web 10.96.0.50 80"), verdict.ResultAllowed, "")
		})
	}
}

func TestADNSRuleNamesTheTargetPort(t *testing.T) {
	m := shopWithDNS(t)
	m.serve(dnsService("ports: [{port: 53, protocol: UDP, targetPort: 5353}]"))
	m.apply(webQueries(dnsPods, "5353", "*"))
	expectAnswer(t, m, dialled(t, "web db.default 80"), verdict.ResultAllowed, "target port 5353/UDP")
	expectAnswer(t, m, dialled(t, "web a.example.com 443"), verdict.ResultNotLookedUp, "")
}

func TestAClientWithAnotherDNSServer(t *testing.T) {
	m := shopWithDNS(t)
	for servers, want := range map[string]verdict.Result{
		"toCIDR: [169.254.20.10/32]": verdict.ResultAllowed,
		"toEntities: [host]":         verdict.ResultAllowed,
		"toCIDR: [192.0.2.53/32]":    verdict.ResultDNSRefused, // a public server does not know the cluster
	} {
		m.apply(webQueries(servers, "53", "*"))
		expectAnswer(t, m, dialled(t, "web db.default 80"), want, "kube-dns")
		expectAnswer(t, m, dialled(t, "web a.example.com 443"), verdict.ResultNotLookedUp, "kube-dns")
	}
}

func TestARefusedSearchDomain(t *testing.T) {
	m := shopWithDNS(t)
	changed := m.apply(webQueries(dnsPods, "53", "*.*.svc.cluster.local"))
	for _, name := range []string{"db.default", "db.default.svc"} {
		expectFlip(t, m, "web "+name+" 80", verdict.ResultDNSRefused, changed)
		a, err := (&Auditor{Past: m, DNSNameError: true}).Answer(t.Context(), dialled(t, "web "+name+" 80"), m.Newest())
		if err != nil || !a.Allowed() {
			t.Errorf("%s after NXDOMAIN: %+v, %v", name, a, err)
		}
	}
	expectAnswer(t, m, dialled(t, "web db.default.svc.cluster.local 80"), verdict.ResultAllowed, "musl")
	a, err := (&Auditor{Past: m}).Answer(t.Context(), dialled(t, "web db.default.svc.cluster.local. 80"), m.Newest())
	if err != nil || !a.Allowed() || finding.Text(a.Assumptions...) != "" {
		t.Errorf("a name with a last dot: %+v, %v", a, err)
	}
}

func TestAliasesLeadToTheirService(t *testing.T) {
	m := shopWithDNS(t)
	alias := func(name, target string) log.Revision {
		return m.serve("{apiVersion: v1, kind: Service, metadata: {name: " + name +
			", namespace: old}, spec: {type: ExternalName, externalName: " + target + "}}")
	}
	expect := func(result verdict.Result, at log.Revision) {
		t.Helper()
		for _, to := range []string{"a.old", "a.old.svc.cluster.local", "service:old/a"} {
			expectFlip(t, m, "web "+to+" 80", result, at)
		}
	}
	alias("b", "db.default.svc.cluster.local.")
	expect(verdict.ResultAllowed, alias("a", "b.old.svc.cluster.local"))
	for _, target := range []string{"a.old.svc.cluster.local", "none.default.svc.cluster.local", "db.default.svc"} {
		expect(verdict.ResultNoService, alias("b", target))
		expect(verdict.ResultAllowed, alias("b", "10-0-0-7.default.pod.cluster.local"))
	}
	alias("b", "db.default.svc.cluster.local")
	expect(verdict.ResultPolicy, m.apply(dbIngress("ingress: [{}]")))
	expect(verdict.ResultAllowed, m.apply(dbIngress("ingress: [{fromEntities: [all]}]")))
	expect(verdict.ResultDNSRefused, m.must(m.remove("kube-system", "dns")))

	m = shopWithDNS(t)
	alias("a", "db.default.svc.cluster.local")
	expect(verdict.ResultNoBackend, m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: none}, ports: [{port: 80}]")))
}

func TestAnExportedNameLeadsToItsService(t *testing.T) {
	m := shopWithDNS(t)
	derived := clusterset.DerivedName(fsm.ServiceRef{Namespace: "default", Name: "db"})
	m.serve(strings.Replace(dbService("clusterIP: None, "+dbBackends), "name: db", "name: "+derived, 1))
	names := []string{"db.default.svc.clusterset.local", "10-0-0-7." + testCluster + ".db.default.svc.clusterset.local"}
	for _, name := range names {
		expectAnswer(t, m, dialled(t, "web "+name+" 80"), verdict.ResultAllowed, "")
	}
	closed := m.apply(dbIngress("ingress: [{}]"))
	for _, name := range names {
		expectFlip(t, m, "web "+name+" 80", verdict.ResultPolicy, closed)
	}
	m.apply(dbIngress("ingress: [{fromEntities: [all]}]"))
	expectFlip(t, m, "web "+names[0]+" 80", verdict.ResultDNSRefused, m.apply(webQueries(dnsPods, "53", "*.*.svc.cluster.local")))
}

func TestATargetPortThatNoBackendDeclares(t *testing.T) {
	m := shop(t)
	caveat := func(target string) string {
		m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 80, targetPort: " + target + "}]"))
		a, err := (&Auditor{Past: m}).Answer(t.Context(), dialled(t, "web 10.96.0.50 80"), m.Newest())
		if err != nil || !a.Allowed() {
			t.Fatalf("%+v, %v", a, err)
		}
		return finding.Text(a.Assumptions...)
	}
	undeclared := caveat("8081")
	m.must(m.pod("one", "default", "db-3", 8, map[string]string{"app": "db"}, &eventpb.NamedPort{Name: "http", Protocol: 6, Port: 8080}))
	if got := undeclared + caveat("8080") + caveat("http"); got != "" {
		t.Errorf("a needless caveat: %s", got)
	}
	if got := caveat("8081"); !strings.Contains(got, "8081/TCP") || !strings.Contains(got, "http=8080/TCP") {
		t.Errorf("the caveat is %q", got)
	}
}
