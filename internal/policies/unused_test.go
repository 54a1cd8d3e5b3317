package policies_test

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/policies"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	lifts = " ! removing the listed rules of its policy lifts the default deny"
	young = " ! younger than the period"
	would = " ! it may apply to connections that were recorded under earlier rules"
	guard = " ! removing it may open what it denies"
)

// from returns an ingress rule.
func from(app string, port int) string {
	return fmt.Sprintf(`{fromEndpoints: [{matchLabels: {app: %s}}], toPorts: [{ports: [{port: "%d", protocol: TCP}]}]}`, app, port)
}

func shop(t *testing.T) *cluster {
	t.Parallel()
	c := newCluster(t)
	c.run("web", "db", "job")
	return c
}

func dropped(f *flows.Flow) *flows.Flow {
	f.Verdict, f.Reason, f.Direction = flows.Dropped, abi.PolicyDefaultDeny, abi.Ingress
	return f
}

func TestAFlowUsesEveryRuleThatAdmitsIt(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db",
		`ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}, {toPorts: [{ports: [{port: "80"}]}]}, `+from("job", 81)+`]`)
	expect(t, c.find([]*flows.Flow{c.flow("web", "db", 80, 200), c.flow("job", "db", 81, 40), c.flow("job", "db", 81, 50)}),
		"db ingress[2]: idle last 50")
}

func TestOneOfEqualRulesStays(t *testing.T) {
	c := shop(t)
	for _, name := range []string{"old", "a", "z"} {
		c.policy(t, name, "db", "ingress: ["+from("web", 80)+"]")
	}
	expect(t, c.find([]*flows.Flow{c.flow("web", "db", 80, 200)}),
		"a ingress[0]: shadowed by old ingress[0] last 200", "z ingress[0]: shadowed by old ingress[0] last 200")
}

func TestRulesThatMovedOrAreYoung(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", "ingress: ["+from("web", 80)+", "+from("web", 81)+"]")
	f := c.flow("web", "db", 80, 150)
	f.Rules = []string{"cnp/default/db ingress[0]"}
	c.NowNS = 200
	ref := policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "db"}
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ref.PB()}}})
	c.policy(t, "db", "db", "ingress: ["+from("job", 80)+", "+from("web", 81)+", "+from("web", 80)+"]")
	expect(t, c.find([]*flows.Flow{f, dropped(c.flow("job", "db", 80, 160))}), "db ingress[0]: idle"+would+young, "db ingress[1]: idle")
}

func TestAnOpenConnectionUsesItsRule(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", "ingress: ["+from("web", 80)+", "+from("web", 81)+", "+from("web", 82)+"]")
	open := func(port uint16) func(*policies.UsageEvaluator) error {
		return func(j *policies.UsageEvaluator) error { return j.Open(c.flow("web", "db", port, 0).Key, 300) }
	}
	expect(t, c.find(nil, open(80), open(81)), "db ingress[2]: idle")
}

func TestDefaultDeny(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", "ingress: ["+from("nobody", 80)+", "+from("web", 80)+"]")
	c.policy(t, "open", "job", "enableDefaultDeny: {ingress: false}, ingress: ["+from("web", 80)+"]")
	expect(t, c.find(nil), "db ingress[0]: selects-nobody"+lifts, "db ingress[1]: idle"+lifts, "open ingress[0]: shadowed")
	c.policy(t, "closed", "db", "ingress: [{}]")
	c.Admin(testevent.Policies(t,
		"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: x, namespace: empty}, spec: {podSelector: {}}}")...)
	expect(t, c.find(nil), "np/empty/x: selects-nobody", "db ingress[0]: selects-nobody", "db ingress[1]: idle", "open ingress[0]: shadowed")
}

func TestDenyRules(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db",
		"ingress: ["+from("job", 80)+"], ingressDeny: ["+from("job", 80)+", "+from("job", 81)+", "+from("job", 82)+", "+from("job", 80)+"]")
	audited := c.flow("job", "db", 82, 200)
	audited.Verdict = flows.Audited
	expect(t, c.find([]*flows.Flow{dropped(c.flow("job", "db", 80, 200)), audited}),
		"db ingress[0]: shadowed by db ingressDeny[0]", "db ingressDeny[1]: idle"+guard,
		"db ingressDeny[3]: shadowed by db ingressDeny[0] last 200")
}

func TestWorkloadsThatAreGone(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", "ingress: [{}, "+from("web", 80)+", "+from("cron", 80)+", "+from("cron", 81)+"]")
	c.policy(t, "web", "web", "ingress: [{}]")
	c.NowNS = 60
	c.stop("web")
	c.NowNS = 200
	c.run("cron")
	c.stop("cron")
	expect(t, c.find([]*flows.Flow{c.flow("web", "db", 80, 50), c.flow("cron", "db", 80, 200)}),
		"db ingress[1]: selects-nobody last 50", "db ingress[3]: idle", "web ingress[0]: selects-nobody")
}

func TestRulesAboutRequests(t *testing.T) {
	c := shop(t)
	http := func(port int, rule string) string {
		return fmt.Sprintf(
			`{fromEndpoints: [{matchLabels: {app: web}}], toPorts: [{ports: [{port: "%d", protocol: TCP}], rules: {http: [%s]}}]}, `, port, rule,
		)
	}
	c.policy(t, "db", "db",
		"ingress: ["+http(80, `{path: /a, headers: ["X-Team: a"]}`)+http(80, "{path: /b}")+http(81, "{path: /c}")+from("web", 81)+"]")
	request := c.flow("web", "db", 80, 200)
	request.Request = flows.Request{Protocol: "http/1.1", Method: "GET", Path: "/a"}
	expect(t, c.find([]*flows.Flow{c.flow("web", "db", 80, 200), request, c.flow("web", "db", 81, 200)}),
		"db ingress[1]: idle ! connections reach its port, but no request has matched it", "db ingress[2]: shadowed by db ingress[3] last 200")
}

func TestRulesAboutNames(t *testing.T) {
	c := shop(t)
	c.policy(t, "web", "web", `egress: [{toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*"}]}}]},
		{toFQDNs: [{matchPattern: "*.a.io"}]}, {toFQDNs: [{matchName: www.a.io}]}, {toFQDNs: [{matchName: b.io}]}, {toCIDR: [192.0.2.0/24]}]`)
	c.NowNS = 200
	c.Node("n1", &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: 1, Node: "n1", Name: "api.a.io.",
		Addresses: []*eventpb.DnsAddress{{Address: []byte{198, 51, 100, 1}, ExpiresUnixNs: 1000}},
	}}})
	expect(t, c.find([]*flows.Flow{c.flow("web", "198.51.100.1", 443, 200), c.flow("web", "192.0.2.7", 443, 200)}),
		"web egress[0]: idle ! toFQDNs rules learn their addresses through it", "web egress[2]: shadowed by web egress[1]", "web egress[3]: idle")
}

func TestPoliciesForNodes(t *testing.T) {
	c := shop(t)
	c.Admin(testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, specs: [
		{nodeSelector: {}, ingress: [{fromCIDR: [192.0.2.0/24]}, {fromCIDR: [198.51.100.0/24]}, {fromEntities: [cluster]}]},
		{nodeSelector: {matchLabels: {role: gpu}}, ingress: [{fromEntities: [all]}]}]}`)...)
	expect(t, c.find([]*flows.Flow{c.flow("192.0.2.1", "192.168.0.1", 22, 200), c.flow("web", "192.168.0.1", 22, 200)}),
		"ccnp/nodes ingress[1]: idle", "ccnp/nodes ingress[2]: idle", "ccnp/nodes specs[1].ingress[0]: selects-nobody")
}

func TestUnknownEndpointsCountForTheRecordedRules(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", "ingress: ["+from("forgotten", 80)+"]")
	f := c.flow("10.0.0.99", "db", 80, 200)
	f.SrcName, f.Rules = "default/forgotten", []string{"cnp/default/db ingress[0]"}
	expect(t, c.find([]*flows.Flow{f}))
}

func TestRulesOfTiers(t *testing.T) {
	c := shop(t)
	rule := func(action string, port int) string {
		return fmt.Sprintf("{action: %s, to: [{networks: [10.0.0.0/24]}], protocols: [{tcp: {destinationPort: {number: %d}}}]},", action, port)
	}
	c.Admin(testevent.Policies(t,
		"{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {name: p}, spec: {tier: Admin, priority: 1, "+
			"subject: {namespaces: {}}, egress: ["+rule("Pass", 80)+rule("Accept", 81)+rule("Deny", 81)+rule("Pass", 82)+
			"{action: Deny, to: [{networks: [10.0.0.0/8]}]}, {action: Accept, to: [{networks: [192.0.2.0/24]}]}]}}")...)
	refused := c.flow("web", "db", 83, 200)
	refused.Verdict, refused.Reason = flows.Dropped, abi.PolicyDenied
	expect(t, c.find([]*flows.Flow{c.flow("web", "db", 80, 200), c.flow("web", "db", 81, 200), refused}),
		"clnp/p egress[2] (Admin Deny): shadowed by clnp/p egress[1] (Admin Accept)",
		"clnp/p egress[3] (Admin Pass): idle",
		"clnp/p egress[5] (Admin Accept): shadowed ! it also holds against policies that are written later")
}

func TestAProtocolWithoutPortsUsesNoRule(t *testing.T) {
	c := shop(t)
	c.policy(t, "db", "db", `ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}, `+from("job", 81)+`]`)
	gre := c.flow("web", "db", 0, 200)
	gre.Protocol = 47
	gre.Verdict = flows.Audited
	gre.Reason = abi.PortlessPolicy
	expect(t, c.find([]*flows.Flow{gre, c.flow("job", "db", 81, 200)}), "db ingress[0]: idle")
}
