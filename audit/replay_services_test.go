package audit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/service"
)

func shopService(spec string) string {
	return "{apiVersion: v1, kind: Service, metadata: {name: api, namespace: shop}, spec: {clusterIP: 10.96.0.9, " + spec + "}}"
}

func serviceObject(t *testing.T, manifest string) []*eventpb.Object {
	t.Helper()
	read, err := service.Parse("", []byte(manifest))
	if err != nil {
		t.Fatal(err)
	}
	value := &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: read.Services[0], Allocation: new(eventpb.Allocation)}}
	return []*eventpb.Object{{Kind: "service", Stream: "service/shop/api", Value: value}}
}

func TestReplayDialsTheServiceAgain(t *testing.T) {
	t.Parallel()
	const (
		toServer = "selector: {app: server}, ports: [{port: 8, targetPort: 80}]"
		toCanary = "selector: {app: canary}, ports: [{port: 8, targetPort: 80}]"
	)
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
		"a cut flow counts once":          {policies: podPolicy("server", "server", "ingress: [{}]"), want: "80 denied"},
		"the Service is deleted":          {objects: []*eventpb.Object{{Kind: "service", Stream: "service/shop/api"}}, want: "8 denied"},
		"it gets another port":            {objects: serviceObject(t, shopService(strings.Replace(toServer, "8,", "9,", 1))), want: "8 denied"},
		"it selects nobody":               {objects: serviceObject(t, shopService(strings.Replace(toServer, "server", "x", 1))), want: "8 denied"},
		"it gets affinity":                {objects: serviceObject(t, shopService(toServer+", sessionAffinity: ClientIP"))},
		"its new backends declare a port": {objects: serviceObject(t, shopService(toCanary))},
		"they do not declare it": {
			objects: serviceObject(t, shopService(strings.Replace(toCanary, "80", "81", 1))), want: "8 ? answer of a new backend",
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
		q := recordOf(m.flow(m.Newest(), clientAddr, serverAddr, 80, true))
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
