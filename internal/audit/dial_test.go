package audit

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// serve applies the objects of a manifest for services, and returns the last revision.
func (m *memory) serve(manifest string) (last log.Revision) {
	m.t.Helper()
	read, err := servicespec.Parse("test", []byte(manifest))
	if err != nil {
		m.t.Fatal(err)
	}
	admin := func(e *eventpb.Event) { last = m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", e)) }
	for _, x := range read.Edge {
		admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: x}})
	}
	for _, x := range read.Services {
		admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: x}})
	}
	for _, x := range read.Lists {
		admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: x}})
	}
	return last
}

// shop returns a cluster with the client web and the backend db-1 on node one, and the backend db-2 on node two.
func shop(t *testing.T) *memory {
	m := newMemory(t)
	m.must(m.join("one", 1))
	m.must(m.join("two", 2))
	m.must(m.pod("one", "default", "web", 5, map[string]string{"app": "web"}))
	m.must(m.pod("one", "default", "db-1", 6, map[string]string{"app": "db"}))
	m.must(m.pod("two", "default", "db-2", 7, map[string]string{"app": "db", "far": "yes"}))
	return m
}

func dbService(spec string) string {
	return "{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {" + spec + "}}"
}

func webEgress(spec string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web}, " +
		"spec: {endpointSelector: {matchLabels: {app: web}}, " + spec + "}}"
}

// dialled parses "FROM TO PORT".
func dialled(t *testing.T, text string) Query {
	t.Helper()
	words := strings.Fields(text)
	port, err := ParsePort(words[2])
	if err != nil {
		t.Fatal(err)
	}
	return Query{From: named(words[0]), To: named(words[1]), Port: port}
}

func TestWhatAClientDials(t *testing.T) {
	const (
		ports   = "ports: [{name: sql, port: 80, targetPort: 5432, nodePort: 30080}]"
		exposed = "type: LoadBalancer, clusterIPs: [10.96.0.50, 'fd00:96::50'], externalIPs: [198.51.100.9], selector: {app: db}, " + ports
		pool    = "{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: p}, spec: {blocks: [{start: 192.0.2.80}]}}\n---\n"
		toDB    = "{toEndpoints: [{matchLabels: {app: db}}], toPorts: [{ports: [{port: '5432'}]}]}"
		toDNS   = "{toEndpoints: [{matchLabels: {app: dns}}], " +
			"toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '*.example.com'}]}}]}"
		toName = "{toFQDNs: [{matchPattern: '*.example.com'}, {matchName: example.net}]}"
		listed = "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, " +
			"metadata: {name: db, labels: {kubernetes.io/service-name: db}}, addressType: IPv4, ports: [{port: 81}], endpoints: [%s]}"
		draining = "{addresses: [203.0.113.1], conditions: {ready: false, serving: true, terminating: true}}"
		bgp      = `{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: a},
  spec: {advertisements: [{advertisementType: Service, service: {addresses: [LoadBalancerIP, ClusterIP]}, selector: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: r},
 spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: c},
 spec: {nodeSelector: {matchLabels: {kubernetes.io/hostname: two}},
  bgpInstances: [{name: i, localASN: 65001, peers: [{name: r, peerAddress: 10.0.0.254, peerASN: 65000, peerConfigRef: {name: r}}]}]}}
---
`
	)
	for _, c := range []struct {
		name, services, policies string
		want                     map[string]string // "FROM TO PORT" -> the reason, and the backends
	}{
		{"every address", pool + dbService(exposed), "", map[string]string{
			"web 10.96.0.50 80":                       "allowed 10.0.0.6:5432 10.0.0.7:5432",
			"web fd00:96::50 80":                      "allowed [fd00::6]:5432 [fd00::7]:5432",
			"web service:db sql":                      "allowed 10.0.0.6:5432 10.0.0.7:5432 [fd00::6]:5432 [fd00::7]:5432",
			"node:two db.default.svc 80":              "allowed 10.0.0.6:5432 10.0.0.7:5432",
			"web two 30080":                           "allowed 10.0.0.6:5432 10.0.0.7:5432",
			"web 192.0.2.80 80":                       "allowed 10.0.0.6:5432 10.0.0.7:5432",
			"203.0.113.7 198.51.100.9 80":             "allowed 10.0.0.6:5432 10.0.0.7:5432",
			"203.0.113.7 198.51.100.9 22":             "allowed",
			"203.0.113.7 192.0.2.80 80":               "not-announced 10.0.0.6:5432 10.0.0.7:5432",
			"203.0.113.7 10.96.0.50 80":               "not-announced",
			"web 10.96.0.50 8/icmp":                   "no-port",
			"web db.default.svc.cluster.local 80/udp": "no-port",
		}},
		{"Local and BGP", pool + bgp + dbService(exposed+", externalTrafficPolicy: Local, loadBalancerSourceRanges: [203.0.113.0/24]"),
			"", map[string]string{
				"203.0.113.7 192.0.2.80 80":    "allowed 10.0.0.7:5432",
				"198.18.0.1 192.0.2.80 80":     "source-range",
				"reserved:world service:db 80": "some-members 10.0.0.7:5432",
				"198.18.0.1 10.0.0.1 30080":    "allowed 10.0.0.6:5432",
				"198.18.0.1 10.96.0.50 80":     "allowed 10.0.0.6:5432 10.0.0.7:5432",
				"web 192.0.2.80 80":            "allowed 10.0.0.6:5432 10.0.0.7:5432",
			}},
		{"a near backend is preferred",
			dbService("clusterIP: 10.96.0.50, trafficDistribution: PreferSameNode, selector: {app: db}, ports: [{port: 80}]"),
			webEgress("egress: [{toEndpoints: [{}]}], egressDeny: [{toEndpoints: [{matchLabels: {far: 'yes'}}]}]"),
			map[string]string{"web service:db 80": "allowed 10.0.0.6:80"}},
		{"headless", dbService("clusterIP: None, selector: {app: db}, ports: [{port: 80}]"),
			webEgress("egress: [{toEndpoints: [{matchLabels: {far: 'yes'}}]}]"), map[string]string{
				"web db.default.svc.cluster.local 81": "some-backends 10.0.0.6:81 10.0.0.7:81 [fd00::6]:81 [fd00::7]:81",
			}},
		{"draining", dbService("clusterIP: 10.96.0.50, ports: [{port: 80}]") + "\n---\n" + fmt.Sprintf(listed, draining), "", map[string]string{
			"web 10.96.0.50 80": "allowed 203.0.113.1:81",
		}},
		{"an alias", dbService("type: ExternalName, externalName: db.example.com"),
			webEgress("egress: [" + toDNS + "]"), map[string]string{"web service:db 80": "dns-refused"}},
		{"DNS rules", "", webEgress("egress: [" + toDNS + ", " + toName + "]"), map[string]string{
			"web a.example.com 443": "not-looked-up",
			"web example.net 443":   "dns-refused",
		}},
		{"no DNS rule", "", webEgress("egress: [{toEntities: [cluster]}, " + toName + "]"),
			map[string]string{"web a.example.com 443": "no-dns-rule"}},
		{"no rule for port 53", dbService("clusterIP: 10.96.0.50, selector: {far: 'yes'}, ports: [{port: 5432}]"),
			webEgress("egress: [" + toDB + ", " + toName + "]"), map[string]string{
				"web 10.96.0.50 5432":     "allowed 10.0.0.7:5432",
				"web db.default.svc 5432": "dns-refused 10.0.0.7:5432",
				"web a.example.com 443":   "dns-refused",
				"web other.org 443":       "policy",
			}},
		{"port 53 only over TCP", "",
			webEgress("egress: [" + strings.Replace(toDNS, "'53'", "'53', protocol: TCP", 1) + ", " + toName + "]"), map[string]string{
				"web a.example.com 443": "dns-refused",
			}},
		{"port 53 is denied", "",
			webEgress("egress: [{toEntities: [all]}], egressDeny: [{toEntities: [all], toPorts: [{ports: [{port: '53'}]}]}]"), map[string]string{
				"web a.example.com 443": "dns-refused",
			}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := shop(t)
			if c.services != "" {
				m.serve(c.services)
			}
			if c.policies != "" {
				m.apply(c.policies)
			}
			for question, want := range c.want {
				a, err := (&Auditor{Past: m}).Answer(t.Context(), dialled(t, question), m.Newest())
				if err != nil {
					t.Fatalf("%s: %v", question, err)
				}
				got := string(a.Result)
				if a.Service != nil {
					for _, b := range a.Service.Backends {
						got += " " + netip.AddrPortFrom(b.To.Addr, b.Port).String()
					}
				}
				if got != want {
					t.Errorf("%s: got %q, want %q: %s", question, got, want, finding.Text(a.Conclusion...))
				}
			}
		})
	}
}

func expectBlame(t *testing.T, m *memory, question string, reason verdict.Result, revision log.Revision) *Why {
	t.Helper()
	why, err := (&Auditor{Past: m, span: 2}).Why(t.Context(), dialled(t, question), m.Newest())
	if err != nil {
		t.Fatalf("%s: %v", question, err)
	}
	if why.Answer.Result != reason || why.FlipEvent == nil || why.FlipEvent.Revision != revision {
		t.Errorf("%s: %s, by %+v; want %s, by revision %d", question, why.Answer.Result, why.FlipEvent, reason, revision)
	}
	return why
}

func TestEachAddressOfADeletedServiceNamesTheDeletion(t *testing.T) {
	m := shop(t)
	m.serve(dbService("type: NodePort, clusterIP: 10.96.0.50, externalIPs: [198.51.100.9], " +
		"selector: {app: db}, ports: [{port: 80, nodePort: 30080}]"))
	deleted := m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{
		ServiceDeleted: &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: "default", Name: "db"}},
	}}))
	m.apply(webEgress("egress: [{toEntities: [all]}]"))
	for _, to := range []string{
		"service:db 80", "db.default.svc.cluster.local 80", "10.96.0.50 80", "198.51.100.9 80", "node:two 30080", "10.0.0.1 30080",
	} {
		expectBlame(t, m, "web "+to, verdict.ResultNoService, deleted)
	}
	if _, err := (&Auditor{Past: m}).Why(t.Context(), dialled(t, "web service:never 80"), m.Newest()); !errors.Is(err, past.ErrAbsent) {
		t.Errorf("a service that never existed: %v", err)
	}
}

func TestALostNameIsBlamedOnTheDNSRule(t *testing.T) {
	rules := func(pattern string) string {
		return webEgress("egress: [{toFQDNs: [{matchName: a.example.com}]}, " +
			"{toCIDR: [192.0.2.53/32], toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '" + pattern + "'}]}}]}]")
	}
	m := shop(t)
	m.apply(rules("*"))
	m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
	closed := m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
	expectBlame(t, m, "web 203.0.113.1 443", verdict.ResultPolicy, closed) // it could ask again

	m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
	changed := m.apply(rules("*.example.org"))
	m.apply(rules("*.example.net"))
	expectBlame(t, m, "web a.example.com 443", verdict.ResultDNSRefused, changed)
	closed = m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
	expectBlame(t, m, "web a.example.com 443", verdict.ResultDNSRefused, changed)
	if why := expectBlame(t, m, "web 203.0.113.1 443", verdict.ResultPolicy, changed); why.Trigger == nil || why.Trigger.Revision != closed {
		t.Errorf("the trigger is %+v, want revision %d", why.Trigger, closed)
	}
}
