package audit

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func TestARemedyRepairsAllReplicas(t *testing.T) {
	r := workingAPI(t)
	const second = "client-7d9f8b6c5d-ccccc"
	r.must(r.pod("two", "default", second, 23, app("client")))
	r.apply(apiIngress("ingress: [{fromEndpoints: [{matchLabels: {app: client}}]}]"))
	r.must(r.relabel("default", second, app("typo")))
	cause := r.must(r.relabel("default", client, app("typo")))
	expectRepair(t, r.memory, clientToAPI, cause)
	expectAnswer(t, r.memory, dialled(t, second+" service:api 80"), verdict.ResultAllowed, "")
	for _, pod := range []string{api1, api2} {
		cause = r.must(r.relabel("default", pod, app("typo")))
	}
	expectRepair(t, r.memory, clientToAPI, cause)
	if n := len(backendsOf(r.Log.View(), fsm.ServiceRef{Namespace: "default", Name: "api"}, policy.ProtoTCP, 80)); n != 4 {
		t.Errorf("the service has %d addresses again, want 4", n)
	}
}

func TestALabelIsUndoneAtThePodThatHasInheritedIt(t *testing.T) {
	r := workingAPI(t)
	const second, third = "client-7d9f8b6c5d-ccccc", "client-7d9f8b6c5d-ddddd"
	r.must(r.pod("two", "default", second, 23, app("client")))
	r.apply(apiIngress("ingress: [{fromEndpoints: [{matchLabels: {app: client}}]}]"))
	cause := r.must(r.relabel("default", second, app("typo")))
	r.must(r.pod("two", "default", third, 24, app("typo")))
	r.must(r.remove("default", second))
	expectRepair(t, r.memory, third+" service:api 80", cause)
}

func TestARevertToAPortThatWasGivenUpIsNoRemedy(t *testing.T) {
	r := newRecorded(t)
	http := func(port uint32) *eventpb.NamedPort { return &eventpb.NamedPort{Name: "http", Protocol: 6, Port: port} }
	r.must(r.pod("one", "default", api1, 21, app("api"), http(8080)))
	r.serve(serviceAt("10.96.0.60", 8080))
	r.apply(apiIngress("ingress: [{toPorts: [{ports: [{port: '8080'}]}]}]"))
	target := r.serve(serviceAt("10.96.0.60", 9090))
	rollout := r.must(r.pod("one", "default", api2, 22, app("api"), http(9090)))
	r.must(r.remove("default", api1))
	d := r.expect("web service:api 80", None, false).Diagnosis
	if wantCauses(t, d, target, rollout); d.Undo != "" || d.Allow == nil || !strings.Contains(d.Allow.Manifest, "port: 9090") {
		t.Errorf("got %+v with %+v", d, d.Allow)
	}
}

func TestRemediesSayWhatElseTheyDo(t *testing.T) {
	r := workingAPI(t)
	from := func(apps string) string {
		return apiIngress("ingress: [{fromEndpoints: [{matchExpressions: [{key: app, operator: In, values: [" +
			apps + "]}]}], toPorts: [{ports: [{port: '8080', protocol: TCP}]}]}]")
	}
	r.apply(from("client, db"))
	r.apply(from("web"))
	d := r.expect(clientToAPI, Answered, false).Diagnosis
	want := []string{"closes default/web -> default/api: 8080/tcp", "opens default/db -> default/api: 8080/tcp"}
	e := d.Effect
	exactlyOneEach := e.Opens == 1 && e.Closes == 1 && !e.AtLeast
	if !exactlyOneEach || !slices.Equal(effectProto(e).Examples, want) {
		t.Errorf("the revert: %v %q", e, e.Examples)
	}
	if e := d.Allow.Effect; e.Opens+e.Closes != 0 {
		t.Errorf("the policy: %+v", e)
	}
	r.apply(d.Allow.Manifest)
	expectAnswer(t, r.memory, dialled(t, clientToAPI), verdict.ResultAllowed, "")
	expectAnswer(t, r.memory, dialled(t, client+" "+api1+" 8081"), verdict.ResultPolicy, "")
	expectAnswer(t, r.memory, dialled(t, "db-1 "+api1+" 8080"), verdict.ResultPolicy, "")

	r.apply(apiIngress("ingressDeny: [{fromEntities: [all]}]"))
	if d := r.expect(clientToAPI, Answered, false).Diagnosis; d.Allow != nil {
		t.Errorf("this is offered against a deny rule: %s", d.Allow.Manifest)
	}
}

const kubeDNSService = `{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system},
  spec: {clusterIP: 10.96.0.53, selector: {k8s-app: kube-dns}, ports: [{port: 53, protocol: UDP}]}}`

func TestTheNarrowestPolicyForANameHasItsDNSRule(t *testing.T) {
	r := workingAPI(t)
	r.must(r.pod("two", "kube-system", "coredns", 23, map[string]string{"k8s-app": "kube-dns"}))
	r.serve(kubeDNSService)
	r.apply(strings.ReplaceAll(apiIngress("egress: [{toCIDR: [198.51.100.0/24]}]"), "api}", "client}"))
	d := r.expect(client+" shop.example.com 443", None, false).Diagnosis
	if d.Allow == nil {
		t.Fatalf("no policy: %+v", d)
	}
	r.apply(d.Allow.Manifest)
	expectAnswer(t, r.memory, dialled(t, client+" shop.example.com 443"), verdict.ResultNotLookedUp, "")
	expectAnswer(t, r.memory, dialled(t, client+" bank.example.com 443"), verdict.ResultPolicy, "")
}

func TestOtherClientsShowThatAServerListens(t *testing.T) {
	r := workingAPI(t)
	r.must(r.pod("two", "default", "canary", 23, map[string]string{"app": "api", "track": "canary"}))
	r.connect(client, "canary", 8080, refused)
	r.connect("web", "canary", 8080, answered)
	r.expect(clientToAPI, Refused, false)

	r.serve(serviceAt("10.96.0.60", 8081))
	r.connect("web", api2, 8081, answered)
	r.connect(client, api2, 8081, refused)
	if d := r.expect(clientToAPI, Refused, true).Behind; d != nil {
		t.Errorf("the port has worked, but it blames %+v", d)
	}
}

func TestAPortThatHadFailedIsNoRemedy(t *testing.T) {
	r := workingAPI(t)
	r.connect(client, api2, 8080, refused)
	r.serve(serviceAt("10.96.0.60", 8081))
	r.connect(client, api2, 8081, refused)
	if d := r.expect(clientToAPI, Refused, true).Behind; d != nil {
		t.Errorf("it offers %+v", d)
	}
}

func TestARevertOfAServiceSaysWhoGetsOtherPorts(t *testing.T) {
	r := workingAPI(t)
	r.serve(serviceAt("10.96.0.60", 8081))
	r.connect(client, api2, 8081, refused)
	e := r.expect(clientToAPI, Refused, true).Behind.Effect
	if e.OtherServers == 0 || e.Opens+e.Closes != 0 || strings.Contains(fmt.Sprint(effectProto(e).Examples), "default/client") {
		t.Errorf("got %+v", e)
	}
}

func TestANewDNSRuleOpensTheNamesOfOtherRules(t *testing.T) {
	r := workingAPI(t)
	r.must(r.pod("two", "kube-system", "coredns", 23, map[string]string{"k8s-app": "kube-dns"}))
	r.serve(kubeDNSService)
	r.apply(strings.ReplaceAll(apiIngress("egress: [{toEntities: [cluster]}, "+
		"{toFQDNs: [{matchName: a.example.com}, {matchName: b.example.com}]}]"), "api}", "client}"))
	allow := r.expect(client+" a.example.com 443", None, false).Diagnosis.Allow
	if allow == nil || allow.Effect.Opens != 2 || !strings.Contains(finding.Text(allow.Effect.Examples[1]), "b.example.com") {
		t.Errorf("got %+v", allow)
	}
}

func TestTheServiceOfTheDNSServerBreaks(t *testing.T) {
	const service = `{apiVersion: v1, kind: Service, metadata: {name: dns}, ` +
		`spec: {clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP}]}}`
	for old, changed := range map[string]string{"app: dns": "app: other", "10.96.0.53": "10.96.0.54"} {
		r := workingAPI(t)
		r.must(r.pod("two", "default", "dns", 23, app("dns")))
		r.serve(service)
		r.connect(client, "dns", 53, answered)
		r.expect(client+" shop.example.com 443", None, false)
		broken := r.serve(strings.Replace(service, old, changed, 1))
		wantCauses(t, r.expect(client+" shop.example.com 443", DNS, true, "it has last asked").Behind, broken)
	}
}

func TestNoRuleIsOfferedForAPortThatNeverAnswered(t *testing.T) {
	r := workingAPI(t)
	r.apply(apiIngress("ingress: [{fromEntities: [all], toPorts: [{ports: [{port: '8080', protocol: TCP}]}]}]"))
	r.connect(client, api2, 8080, answered)
	moved := r.serve(serviceAt("10.96.0.60", 8081))
	r.connect(client, api2, 8081, dropped)
	d := r.expect(clientToAPI, Dropped, false).Diagnosis
	wantCauses(t, d, moved)
	if d.Allow != nil || !strings.Contains(said(d), "has never answered on port 8081") {
		t.Errorf("got %+v", d)
	}
	if d := r.expect(client+" "+api2+" 8081", Dropped, false).Diagnosis; d.Allow == nil {
		t.Errorf("no rule for the backend itself: %+v", d)
	}
}

func TestARemedyHasTheNodesOfAllReplicas(t *testing.T) {
	r := workingAPI(t)
	setAuditMode := func(on bool) {
		for _, node := range []string{"one", "two"} {
			r.setNode(node, func(j *eventpb.NodeJoined) { j.PolicyAuditMode = on })
		}
	}
	setAuditMode(true)
	r.apply(apiIngress("ingress: [{}]"))
	setAuditMode(false)
	d := r.expect(client+" "+api2+" 8080", Answered, false).Diagnosis
	resetsBothNodes := strings.Count(said(d), "--policy-audit-mode=true") == 2 && !strings.Contains(said(d), "stays denied")
	if len(d.Causes) != 1 || len(d.AlsoUndone) != 1 || !resetsBothNodes {
		t.Errorf("got %+v", d)
	}
}

func TestARevertOfSourceRangesSaysThatItOpensTheWorld(t *testing.T) {
	m := shop(t)
	const balancer = `{apiVersion: v1, kind: Service, metadata: {name: lb}, status: {loadBalancer: {ingress: [{ip: 203.0.113.20}]}},
  spec: {type: LoadBalancer, clusterIP: 10.96.0.70, selector: {app: db}, ports: [{port: 80, nodePort: 30080}], %s}}`
	m.serve(fmt.Sprintf(balancer, ""))
	open := m.Log.View()
	m.serve(fmt.Sprintf(balancer, "loadBalancerSourceRanges: [192.0.2.0/24]"))
	e, err := CompareEffects(t.Context(), m.Log.View(), open)
	if err != nil || !strings.Contains(finding.Text(finding.Of(e.Examples...)...), "opens world -> service default/lb") {
		t.Errorf("got %+v, %v", e, err)
	}
}
