package verdict_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

func correctAll() *eventpb.Event {
	return &eventpb.Event{
		Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()}},
	}
}

func reaches(t *testing.T, view fsm.View, from, to string, q verdict.Question) bool {
	t.Helper()
	var err error
	q.From, err = verdict.ParseParty(view, from)
	if err != nil {
		t.Fatal(err)
	}
	q.To, err = verdict.ParseParty(view, to)
	if err != nil {
		t.Fatal(err)
	}
	a, err := verdict.Reach(view, verdict.Projected(view), q)
	if err != nil {
		t.Fatal(err)
	}
	return a.Allowed() && a.Service != nil == (to != "web" && to != "client")
}

func TestLimitsOfServices(t *testing.T) {
	t.Parallel()
	const (
		manifest = `{apiVersion: v1, kind: Service, metadata: {name: s, annotations: {%s}},
 status: {loadBalancer: {ingress: [{ip: 203.0.113.1}]}},
  spec: {type: LoadBalancer, clusterIP: 10.96.0.1, selector: {app: web}, externalIPs: [198.51.100.1],
  ports: [{port: 80, nodePort: 31000}], %s}}`
		ranges = "loadBalancerSourceRanges: [172.16.0.0/16]"
		deny   = "service.cilium.io/src-ranges-policy: deny"
	)
	for _, c := range []struct{ annotations, spec, open string }{
		{"", "", "cluster listed other external n1 n2"},
		{"", ranges, "cluster listed n1 n2"},
		{"service.beta.kubernetes.io/load-balancer-source-ranges: '10.9.0.0/16, 172.16.0.0/16'", "", "cluster listed n1 n2"},
		{"service.beta.kubernetes.io/load-balancer-source-ranges: 0.0.0.0/0", ranges, "cluster listed n1 n2"},
		{deny, ranges, "cluster other external n1 n2"},
		{deny, "", "cluster listed other external n1 n2"},
		{deny, "loadBalancerSourceRanges: [0.0.0.0/0]", "cluster n1 n2"},
		{"service.cilium.io/type: LoadBalancer", "", "listed other external"},
		{"service.cilium.io/type: NodePort", "", "external n1 n2"},
		{"service.cilium.io/type: ClusterIP", "", "cluster external"},
		{"service.cilium.io/node: edge", "", "listed other external n1"},
		{"service.cilium.io/node: none", "", ""},
		{"service.cilium.io/node: edge, service.cilium.io/node-selector: '!service.cilium.io/node'", "", "cluster listed other external n2"},
	} {
		state := fsm.New("default")
		w := writer(t, state)
		for i, n := range []string{"n1", "n2"} {
			w.Node(n, testevent.Node(n, func(j *eventpb.NodeJoined) { j.Addresses = [][]byte{{192, 0, 2, byte(1 + i)}} }))
		}
		w.Node("n1", testevent.Endpoint("n1", "web", 1))
		w.Node("n2", testevent.Endpoint("n2", "client", 2))
		m, err := servicespec.Parse("test", fmt.Appendf(nil, manifest, c.annotations, c.spec))
		if err != nil {
			t.Fatal(err)
		}
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: m.Services[0]}}, correctAll(),
			&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{
				NodeLabelled: &eventpb.NodeLabelled{Name: "n1", Labels: map[string]string{"service.cilium.io/node": "edge"}},
			}})
		var open []string
		for _, way := range []struct {
			name, from, to string
			port           uint16
		}{
			{"cluster", "client", "10.96.0.1", 80},
			{"listed", "172.16.0.9", "203.0.113.1", 80},
			{"other", "172.17.0.9", "203.0.113.1", 80},
			{"external", "172.17.0.9", "198.51.100.1", 80},
			{"n1", "172.17.0.9", "192.0.2.1", 31000},
			{"n2", "172.17.0.9", "192.0.2.2", 31000},
		} {
			if reaches(t, state.View(), way.from, way.to, verdict.Question{Protocol: policy.ProtoTCP, Port: way.port}) {
				open = append(open, way.name)
			}
		}
		if got := strings.Join(open, " "); got != c.open {
			t.Errorf("%s %s: open are %q, want %q", c.annotations, c.spec, got, c.open)
		}
	}
}

func TestRulesForContentsNeedIsolation(t *testing.T) {
	t.Parallel()
	const (
		head = "\n---\n{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, " +
			"metadata: {name: %s}, spec: {endpointSelector: {matchLabels: {app: client}}, %s}}"
		addsOnly = `enableDefaultDeny: {egress: false},
 egress: [{toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchName: a.example}]}},
  {ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}%s]}]`
		tls = `, {ports: [{port: "443", protocol: TCP}], serverNames: [a.example]}`
	)
	for _, c := range []struct {
		name, more, other string
		corrected         bool
		mode, want        string
	}{
		{"old rule", "", "", false, "", "tls"},
		{"not isolated", "", "", true, "", "dns http tls"},
		{"server names hold", tls, "", true, "", "dns http"},
		{"isolated by another policy", "", "egress: [{}]", true, "", ""},
		{"isolated in the other direction", "", "ingress: [{}]", true, "", "dns http tls"},
		{"isolated by the mode", "", "", true, "always", ""},
	} {
		state := fsm.New("default")
		w := writer(t, state)
		w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 1))
		w.Node("n2", testevent.Node("n2", func(j *eventpb.NodeJoined) { j.EnablePolicy = c.mode }), testevent.Endpoint("n2", "client", 2))
		manifests := fmt.Sprintf(head, "adds-only", fmt.Sprintf(addsOnly, c.more))
		if c.other != "" {
			manifests += fmt.Sprintf(head, "other", c.other)
		}
		w.Admin(testevent.Policies(t, manifests)...)
		enable := correctAll()
		enable.GetCorrectionsEnabled().UnlessWider = !c.corrected
		w.Admin(enable)
		var open []string
		for i, q := range []verdict.Question{
			{Protocol: policy.ProtoUDP, Port: 53, DNSName: "b.example"},
			{Protocol: policy.ProtoTCP, Port: 80, Request: &policy.HTTPRequest{Method: "GET", Path: "/b"}},
			{Protocol: policy.ProtoTCP, Port: 443, ServerName: "b.example"},
		} {
			if reaches(t, state.View(), "client", "web", q) {
				open = append(open, []string{"dns", "http", "tls"}[i])
			}
		}
		if got := strings.Join(open, " "); got != c.want {
			t.Errorf("%s: open are %q, want %q", c.name, got, c.want)
		}
	}
}
