package audit

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log/eventpb"
)

func shopService(spec string) string {
	return "{apiVersion: v1, kind: Service, metadata: {name: api, namespace: shop}, spec: {clusterIP: 10.96.0.9, " + spec + "}}"
}

func serviceObject(t *testing.T, manifest string) []*eventpb.Object {
	t.Helper()
	read, err := servicespec.Parse("", []byte(manifest))
	if err != nil {
		t.Fatal(err)
	}
	value := &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: read.Services[0], Allocation: new(eventpb.Allocation)}}
	return []*eventpb.Object{{Kind: "service", Stream: "service/shop/api", Value: value}}
}

func TestReplayDialsTheServiceAgain(t *testing.T) {
	t.Parallel()
	const (
		toServer   = "selector: {app: server}, ports: [{port: 8, targetPort: 80}]"
		toCanary   = "selector: {app: canary}, ports: [{port: 8, targetPort: 80}]"
		farService = `{apiVersion: v1, kind: Service, metadata: {name: far, namespace: shop}, spec: {clusterIP: 10.96.0.7, ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: far, namespace: shop, labels: {kubernetes.io/service-name: far}},
 addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [198.51.100.9]}]}`
	)
	renamed := strings.NewReplacer("name: api", "name: next", "0.9", "0.8")
	switched := func(m *memory) { m.serve(shopService(toCanary)) }
	labelled := func(labels map[string]string) []*eventpb.Object {
		value := &eventpb.Object_Namespace{Namespace: &eventpb.NamespaceSet{Name: "shop", Labels: labels}}
		return []*eventpb.Object{{Kind: "namespace", Stream: "namespace/shop", Value: value}}
	}
	onlyProd := func(m *memory) {
		m.namespace("shop", map[string]string{"env": "prod"})
		m.apply(podPolicy("server", "server", "ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.env: prod}}]}]"))
	}
	for name, c := range map[string]struct {
		since          func(*memory)
		policies, want string
		objects        []*eventpb.Object
	}{
		"a policy closes other pods":      {policies: podPolicy("canary", "canary", "ingress: [{}]")},
		"it closes the backends of today": {since: switched, policies: podPolicy("canary", "canary", "ingress: [{}]"), want: "8 denied"},
		"it gives them HTTP rules": {
			since: switched, want: "8 ? HTTP requests",
			policies: strings.ReplaceAll(serverHTTP("{path: /a}"), "server", "canary"),
		},
		"a cut flow counts once":      {policies: podPolicy("server", "server", "ingress: [{}]"), want: "80 denied"},
		"the Service is deleted":      {objects: []*eventpb.Object{{Kind: "service", Stream: "service/shop/api"}}, want: "8 denied"},
		"another port":                {objects: serviceObject(t, shopService(strings.Replace(toServer, "8,", "9,", 1))), want: "8 denied"},
		"it selects nobody":           {objects: serviceObject(t, shopService(strings.Replace(toServer, "server", "x", 1))), want: "8 denied"},
		"it gets affinity":            {objects: serviceObject(t, shopService(toServer+", sessionAffinity: ClientIP"))},
		"its new backends declare it": {objects: serviceObject(t, shopService(toCanary)), want: "8 ? answer of a new backend"},
		"another Service uses them": {
			objects: serviceObject(t, shopService(toCanary)),
			since: func(m *memory) {
				m.serve(renamed.Replace(shopService(toCanary)))
			},
		},
		"it takes an address that is in use": {
			objects: serviceObject(t, shopService(toServer+", externalIPs: ["+apiAddr+"]")), want: "8 denied",
		},
		"it loses a backend that is no pod": {
			objects: []*eventpb.Object{{Kind: "backend-list", Stream: "backends/shop/far"}},
			since:   func(m *memory) { m.serve(farService) }, want: "0 ? connections of nodes and outside clients",
		},
		"a policy closes its new backends": {
			objects: serviceObject(t, shopService(toCanary)), want: "8 denied",
			since: func(m *memory) { m.apply(podPolicy("canary", "canary", "ingress: [{}]")) },
		},
		"the namespace loses a label": {since: onlyProd, objects: labelled(map[string]string{"env": "dev"}), want: "80 denied"},
		"it gets one more":            {since: onlyProd, objects: labelled(map[string]string{"env": "prod", "team": "a"})},
		"a policy follows the label": {
			since: onlyProd, objects: labelled(map[string]string{"env": "dev"}),
			policies: podPolicy("server", "server", "ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.env: dev}}]}]"),
		},
	} {
		m := twoPods(t)
		m.must(m.pod("two", "shop", "canary", 7, map[string]string{"app": "canary"}, &eventpb.NamedPort{Name: "http", Protocol: 6, Port: 80}))
		m.serve(shopService(toServer))
		q := testRecordOf(m.flow(m.Newest(), clientAddr, serverAddr, 80, true), m.flow(m.Newest(), clientAddr, apiAddr, 8, true))
		if c.since != nil {
			c.since(m)
		}
		q.Node, q.ToNS, q.Override.Objects = "one", m.now, c.objects
		if c.policies != "" {
			q.Override.Set = parse(t, c.policies)
		}
		replay, err := (&Auditor{Past: m}).ReplayNode(t.Context(), q)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var got []string
		for _, s := range replay.Shares {
			for _, g := range s.Groups {
				got = append(got, fmt.Sprint(g.Port, " ", g.Is))
			}
			for _, g := range s.Undecided {
				got = append(got, fmt.Sprint(g.Port, " ? ", strings.Join(g.Missing, ", ")))
			}
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestReplayOfNowKnowsAClientThatKeepsAddresses(t *testing.T) {
	t.Parallel()
	const dns = "{toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '*'}]}}]}"
	byName := podPolicy("names", "client", "egress: [{toFQDNs: [{matchName: api.example.com}]}, "+dns+"]")
	for _, name := range []string{"expired", "deleted"} {
		m := twoPods(t)
		m.apply(podPolicy("names", "client", "egress: [{toEntities: [world]}, "+dns+"]"))
		record := m.lookUp("api.example.com")
		m.must(m.observe("shop", "client", "api.example.com.", m.now+3*int64(time.Second), apiAddr))
		ask := func() string {
			record = append(record, m.flow(m.Newest(), clientAddr, apiAddr, 443, true))
			q := testRecordOf(record...)
			q.Now = true
			return findings(t, m, q, byName)
		}
		if got := ask(); got != "" {
			t.Errorf("within the TTL: got %q", got)
		}
		m.now += int64(time.Minute)
		m.must(m.namespace("later", nil))
		if name == "deleted" {
			m.must(m.forget("shop", "client", "api.example.com.", apiAddr))
		}
		if got := ask(); got != "443 ? ends of earlier connections" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
