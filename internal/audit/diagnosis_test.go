package audit

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func fromWeb(app, port string) string {
	return dbIngress(fmt.Sprintf("ingress: [{fromEndpoints: [{matchLabels: {app: %s}}], toPorts: [{ports: [{port: '%s'}]}]}]", app, port))
}

func (m *memory) Record(_ context.Context, at log.Revision) (log.Record, error) {
	return m.Records[at-1], nil
}

// together gives the events of fn one time, as those of an atomic group have.
func (m *memory) together(fn ...func()) {
	now := m.now
	for _, one := range fn {
		m.now = now
		one()
	}
}

// run carries out the commands of a diagnosis, as the agent does.
func (m *memory) run(t *testing.T, d *Diagnosis) {
	t.Helper()
	words, ok := strings.CutPrefix(d.Undo, "varve undo ")
	if !ok {
		for _, command := range d.Relabel {
			args := strings.Fields(command)[3:]
			ref := fsm.ParseEndpointRef(args[0])
			m.changeLabels(&varvev1.EndpointUndo{Namespace: ref.Namespace, Name: ref.Name, Remove: []string{strings.TrimSuffix(args[1], "-")}})
		}
		return
	}
	plan, err := m.planUndo(t, words)
	if err != nil {
		t.Fatalf("%s: %v", d.Undo, err)
	}
	if plan.Revert != nil {
		req := restoreplan.Request{Alone: plan.Revert.Alone, Only: plan.Revert.Only, KeepLater: plan.Revert.KeepLater}
		for _, revision := range plan.Revert.Revisions {
			req.Revisions = append(req.Revisions, log.Revision(revision))
		}
		now := m.Log.View()
		r, err := restoreplan.NewRevert(t.Context(), m, now, req)
		if err != nil {
			t.Fatalf("%s: %v", d.Undo, err)
		}
		m.must(m.append(eventpb.Role_ROLE_RESTORER, "one",
			fsm.ObjectEvents(restoreplan.NewPlan(now, r.Changes, restoreplan.Options{}).Event("r", r.Before), 1<<20)[0]))
	}
	for _, step := range plan.Endpoints {
		m.changeLabels(step)
	}
}

// planUndo returns the plan for the arguments of `varve undo`.
func (m *memory) planUndo(t *testing.T, words string) (*varvev1.UndoPlan, error) {
	t.Helper()
	req := &varvev1.PlanUndoRequest{Alone: strings.Contains(words, "--alone")}
	var revisions []log.Revision
	for word := range strings.FieldsSeq(words) {
		if n, err := strconv.Atoi(word); err == nil {
			revisions = append(revisions, log.Revision(n))
		} else if word[0] != '-' {
			req.Only = strings.Split(word, ",")
		}
	}
	return (&UndoService{Auditor: &Auditor{Past: m}, Records: m}).plan(t.Context(), m.Log.View(), revisions, req)
}

func (m *memory) changeLabels(step *varvev1.EndpointUndo) {
	e, _ := m.Log.View().Endpoint(fsm.EndpointRef{Namespace: step.Namespace, Name: step.Name})
	labels := map[string]string{}
	maps.Copy(labels, e.Labels)
	maps.Copy(labels, step.Set)
	maps.DeleteFunc(labels, func(key, _ string) bool { return slices.Contains(step.Remove, key) })
	m.must(m.relabel(e.Ref.Namespace, e.Ref.Name, labels))
}

func TestAnUndoOfLabelsNamesALaterChange(t *testing.T) {
	m := shop(t)
	first := m.must(m.relabel("default", "web", map[string]string{"app": "a", "more": "x"}))
	m.must(m.relabel("default", "web", map[string]string{"app": "a", "more": "x", "later": "y"}))
	plan, err := m.planUndo(t, fmt.Sprint(first))
	want := &varvev1.EndpointUndo{Namespace: "default", Name: "web", Set: map[string]string{"app": "web"}, Remove: []string{"more"}}
	if err != nil || len(plan.Endpoints) != 1 || !proto.Equal(plan.Endpoints[0], want) {
		t.Errorf("got %v, %v; want %v", plan, err, want)
	}
	second := m.must(m.relabel("default", "web", map[string]string{"app": "b"}))
	if _, err := m.planUndo(t, fmt.Sprint(first)); !strings.Contains(fmt.Sprint(err), fmt.Sprint("at revision ", second)) {
		t.Errorf("want a refusal that names revision %d: %v", second, err)
	}
	if _, err := m.planUndo(t, fmt.Sprint(first, second)); err != nil {
		t.Errorf("both together: %v", err)
	}
}

func expectCauses(t *testing.T, m *memory, question string, finding Finding, causes ...log.Revision) *Why {
	t.Helper()
	var why *Why
	for _, span := range []log.Revision{2, 0} {
		var err error
		why, err = (&Auditor{Past: m, span: span}).Why(t.Context(), dialled(t, question), m.Newest())
		if err != nil || why.Diagnosis == nil {
			t.Fatalf("%s: %+v, %v", question, why, err)
		}
		var got []log.Revision
		for _, e := range why.Diagnosis.Causes {
			got = append(got, e.Revision)
		}
		if why.Diagnosis.Finding != finding || !slices.Equal(got, causes) {
			t.Fatalf("%s: %s by %v, want %s by %v: %v", question, why.Diagnosis.Finding, got, finding, causes, why.Diagnosis.Findings)
		}
		if finding == FindingBroken && why.FlipEvent.Revision != causes[0] {
			t.Errorf("%s: the flip blames revision %d, want %d", question, why.FlipEvent.Revision, causes[0])
		}
	}
	return why
}

// expectRepair also runs the commands.
func expectRepair(t *testing.T, m *memory, question string, causes ...log.Revision) *Why {
	t.Helper()
	why := expectCauses(t, m, question, FindingBroken, causes...)
	m.run(t, why.Diagnosis)
	expectAnswer(t, m, dialled(t, question), verdict.ResultAllowed, "")
	return why
}

func TestAnUndoneChangeIsNoCause(t *testing.T) {
	m := shop(t)
	m.apply(fromWeb("web", "80"))
	m.must(m.relabel("default", "web", map[string]string{"app": "other"}))
	port := m.apply(fromWeb("web", "81"))
	m.must(m.relabel("default", "web", map[string]string{"app": "web"}))
	expectRepair(t, m, "web db-2 80", port)

	// The same within one object.
	m.apply(fromWeb("typo", "80"))
	port = m.apply(fromWeb("typo", "81"))
	m.apply(fromWeb("web", "81"))
	if d := expectRepair(t, m, "web db-2 80", port).Diagnosis; len(d.AlsoUndone) != 0 {
		t.Errorf("%s also undoes %+v, want no other change", d.Undo, d.AlsoUndone)
	}
}

func TestEachOfOverlappingBreaksIsACause(t *testing.T) {
	m := shop(t)
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	m.apply(fromWeb("web", "80"))
	selector := m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: typo}, ports: [{port: 80}]"))
	label := m.must(m.relabel("default", "web", map[string]string{"app": "new", "more": "c"}))
	m.apply(strings.Replace(fromWeb("other", "22"), "name: db", "name: harmless", 1))
	port := m.apply(fromWeb("web", "81"))
	d := expectCauses(t, m, "web 10.96.0.50 80", FindingBroken, selector, label, port).Diagnosis
	if want := fmt.Sprintf("varve undo %d %d %d", selector, label, port); d.Undo != want {
		t.Errorf("the command is %q, want %q", d.Undo, want)
	}
}

func TestACauseOutlivesItsPods(t *testing.T) {
	const old, next = "client-7d9f8b6c5d-x2x4z", "client-7d9f8b6c5d-b7b9q"
	web := map[string]string{"app": "web"}
	for name, successor := range map[string]string{"the same workload": next, "the same labels": "other"} {
		t.Run(name, func(t *testing.T) {
			m := shop(t)
			m.must(m.remove("default", "web"))
			m.must(m.pod("one", "default", old, 8, web))
			m.apply(fromWeb("web", "80"))
			port := m.apply(fromWeb("web", "81"))
			m.must(m.remove("default", old))
			created := m.must(m.pod("two", "default", successor, 9, web))
			if why := expectRepair(t, m, successor+" db-2 80", port); why.Trigger == nil || why.Trigger.Revision != created {
				t.Errorf("the trigger is %+v, want revision %d", why.Trigger, created)
			}
		})
	}
	t.Run("a job", func(t *testing.T) {
		m := shop(t)
		m.must(m.remove("default", "web"))
		m.apply(fromWeb("web", "80"))
		m.must(m.pod("one", "default", old, 8, web))
		m.must(m.remove("default", old))
		port := m.apply(fromWeb("web", "81"))
		m.must(m.pod("two", "default", next, 9, web))
		expectRepair(t, m, next+" db-2 80", port)
	})
	t.Run("a rollout with other labels", func(t *testing.T) {
		m := shop(t)
		m.must(m.pod("one", "default", old, 8, web))
		m.apply(fromWeb("web", "80"))
		rollout := m.must(m.pod("one", "default", "client-5c6d7f8b9c-k2k4z", 9, map[string]string{"app": "new"}))
		m.must(m.remove("default", old))
		m.must(m.remove("default", "client-5c6d7f8b9c-k2k4z"))
		m.must(m.pod("one", "default", "client-5c6d7f8b9c-m2m4z", 10, map[string]string{"app": "new"}))
		expectRepair(t, m, "client-5c6d7f8b9c-m2m4z db-2 80", rollout)
	})
}

func TestAConnectionThatNeverWorked(t *testing.T) {
	m := shop(t)
	isolates := m.apply(fromWeb("web", "80"))
	created := m.must(m.pod("one", "default", "stranger", 9, map[string]string{"app": "stranger"}))
	if why := expectCauses(t, m, "stranger db-2 80", FindingNeverWorked, isolates); why.FlipEvent.Revision != created {
		t.Errorf("the flip blames %+v, want revision %d", why.FlipEvent, created)
	}
	m.DropUpTo(isolates)
	expectCauses(t, m, "stranger db-2 80", FindingUnknown)
}

func TestDamageEndsOnlyTheTrial(t *testing.T) {
	m := shop(t)
	m.apply(fromWeb("web", "80"))
	m.must(m.relabel("default", "db-1", nil))
	m.must(m.namespace("other", nil))
	m.must(m.namespace("more", nil))
	created := m.must(m.pod("one", "default", "stranger", 9, map[string]string{"app": "stranger"}))
	m.Fault = memlog.Lacks(1, created-3)
	q := dialled(t, "stranger db-2 80")
	d, err := (&Auditor{Past: m, span: 1}).diagnose(t.Context(), q, m.Log.View(), nil, nil)
	if err != nil || d.Finding != FindingUnknown || !strings.Contains(said(d), log.ErrCorrupt.Error()) {
		t.Errorf("got %+v, %v", d, err)
	}
}

func TestACauseOutlivesATTL(t *testing.T) {
	rules := func(name, more string) string {
		return webEgress("egress: [{toFQDNs: [{matchName: " + name +
			"}]}, {toCIDR: [192.0.2.53/32], toPorts: [{ports: [{port: '53'}], " + anyName + "}]}]" + more)
	}
	for _, broken := range []string{rules("typo.example.com", ""), rules("a.example.com", ", egressDeny: [{toCIDR: [203.0.113.1/32]}]")} {
		for _, early := range []bool{true, false} {
			m := shop(t)
			m.apply(rules("a.example.com", ""))
			m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
			if early {
				m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
				expectCauses(t, m, "web 203.0.113.1 443", FindingNotLookedUp)
			}
			changed := m.apply(broken)
			if !early {
				m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
			}
			expectCauses(t, m, "web 203.0.113.1 443", FindingBroken, changed)
			expectCauses(t, m, "web a.example.com 443", FindingBroken, changed)
		}
	}
}

func TestTheMiddleOfAGroupIsNoState(t *testing.T) {
	m := shop(t)
	m.apply(strings.Replace(dbIngress("ingress: [{}]"), "name: db", "name: closed", 1))
	allowed := m.apply(fromWeb("web", "80"))
	named := func(name, port string) func() {
		return func() { m.apply(strings.Replace(fromWeb("web", port), "name: db", "name: "+name, 1)) }
	}
	deleted := func(name string) func() {
		return func() {
			m.must(m.delete(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: name}))
		}
	}
	m.together(deleted("db"), named("renamed", "80"))
	for span := range log.Revision(4) {
		flip, err := (&Auditor{Past: m, span: span}).LastFlip(t.Context(), dialled(t, "web db-2 80"), m.Newest())
		if err != nil || flip.Revision != allowed {
			t.Fatalf("the last flip is %+v, want revision %d: %v", flip, allowed, err)
		}
	}
	m.together(named("harmless", "22"), deleted("renamed"), named("again", "81"))
	broke := m.Newest() - 1
	m.together(named("brief", "80"), deleted("brief"))
	if d := expectRepair(t, m, "web db-2 80", broke).Diagnosis; !strings.HasSuffix(d.Undo, "--alone") {
		t.Errorf("%s undoes more than was tried", d.Undo)
	}
}

// In Kubernetes, EndpointSlices follow a Service a moment later, and in the name of a controller.
func TestEndpointSlicesAreFacts(t *testing.T) {
	m := shop(t)
	service := func(selector map[string]string) log.Revision {
		return m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: "db"}, Type: eventpb.ServiceType_CLUSTER_IP, ClusterIps: [][]byte{{10, 96, 0, 50}},
			Selector: selector, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80, TargetPort: 80}},
		}}}))
	}
	slice := func(endpoints string) log.Revision {
		return m.serve("{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db, labels: {kubernetes.io/service-name: db}}, " +
			"addressType: IPv4, ports: [{port: 80}], endpoints: [" + endpoints + "]}")
	}
	const question, first, second = "web 10.96.0.50 80", "{addresses: [10.0.0.6]}", "{addresses: [10.0.0.7]}"
	service(map[string]string{"app": "db"})
	slice(first + ", " + second)
	service(map[string]string{"far": "yes"})
	slice(second)
	unready := slice("{addresses: [10.0.0.7], conditions: {ready: false}}")
	if why := expectCauses(t, m, question, FindingFact); why.FlipEvent.Revision != unready {
		t.Errorf("the flip blames %+v, want revision %d", why.FlipEvent, unready)
	}

	slice(second)
	typo := service(map[string]string{"far": "typo"})
	emptied := slice("")
	if why := expectCauses(t, m, question, FindingBroken, typo); why.Trigger == nil || why.Trigger.Revision != emptied {
		t.Errorf("the trigger is %+v, want revision %d", why.Trigger, emptied)
	}

	service(map[string]string{"far": "yes"})
	slice(second)
	label := m.must(m.relabel("default", "db-2", map[string]string{"app": "db"}))
	slice("")
	expectCauses(t, m, question, FindingBroken, label)
}

func TestMembersOfAStatefulSetKeepTheirRoles(t *testing.T) {
	role := func(name string) map[string]string { return map[string]string{"app": "pg", "role": name} }
	m := shop(t)
	m.must(m.pod("one", "default", "pg-0", 10, role("primary")))
	m.must(m.pod("one", "default", "pg-1", 11, role("replica")))
	m.serve(dbService("clusterIP: 10.96.0.50, selector: {role: primary}, ports: [{port: 80}]"))
	allow := func(name string) string {
		return strings.Replace(dbIngress("ingress: [{fromEndpoints: [{matchLabels: {role: "+name+"}}]}]"), "name: db", "name: "+name, 1)
	}
	first := m.apply(allow("primary"))
	m.must(m.pod("one", "default", "pg-9", 19, role("stranger")))
	expectCauses(t, m, "pg-9 db-2 80", FindingNeverWorked, first)

	m.apply(allow("replica"))
	deleted := m.must(m.delete(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "replica"}))
	m.must(m.pod("one", "default", "pg-2", 12, role("replica")))
	expectRepair(t, m, "pg-2 db-2 80", deleted)

	gone := m.must(m.remove("default", "pg-0"))
	if why := expectCauses(t, m, "web 10.96.0.50 80", FindingNoUndoing); why.FlipEvent.Revision != gone {
		t.Errorf("the flip blames %+v, want revision %d", why.FlipEvent, gone)
	}
}

func TestARollingUpdateIsACause(t *testing.T) {
	m := shop(t)
	m.must(m.pod("one", "default", "api-7d9f8b6c5d-x2x4z", 10, map[string]string{"app": "api"}))
	m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: api}, ports: [{port: 80}]"))
	rollout := m.must(m.pod("one", "default", "api-5c6d7f8b9c-k2k4z", 11, map[string]string{"app": "new"}))
	m.must(m.remove("default", "api-7d9f8b6c5d-x2x4z"))
	expectRepair(t, m, "web 10.96.0.50 80", rollout)
}

func TestARolloutToEarlierLabelsIsACause(t *testing.T) {
	const good, bad = "api-7d9f8b6c5d-", "api-5c6d7f8b9c-"
	m := shop(t)
	m.must(m.pod("one", "default", good+"x2x4z", 10, map[string]string{"app": "api"}))
	m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: api}, ports: [{port: 80}]"))
	m.must(m.pod("one", "default", bad+"k2k4z", 11, map[string]string{"app": "new"}))
	m.must(m.remove("default", good+"x2x4z"))
	m.must(m.pod("one", "default", good+"b7b9q", 12, map[string]string{"app": "api"}))
	m.must(m.remove("default", bad+"k2k4z"))

	// This rollout is taken back before it has replaced a pod.
	m.must(m.pod("one", "default", bad+"p2p4z", 16, map[string]string{"app": "new"}))
	m.must(m.remove("default", bad+"p2p4z"))

	again := m.must(m.pod("one", "default", bad+"m2m4z", 13, map[string]string{"app": "new"}))
	// Old and new pods that come during the rollout are no further changes.
	m.must(m.pod("one", "default", good+"c7c9q", 14, map[string]string{"app": "api"}))
	m.must(m.pod("one", "default", bad+"n2n4z", 15, map[string]string{"app": "new"}))
	m.must(m.remove("default", good+"b7b9q"))
	m.must(m.remove("default", good+"c7c9q"))
	expectRepair(t, m, "web 10.96.0.50 80", again)
}

const toDNS = "{toCIDR: [192.0.2.53/32], toPorts: [{ports: [{port: '53'}], " + anyName + "}]}"

func TestANewAddressIsAFact(t *testing.T) {
	m := shop(t)
	m.apply(webEgress("egress: [{toCIDR: [203.0.113.1/32]}, " + toDNS + "]"))
	m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
	m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
	moved := m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.2"))
	for _, q := range []string{"web a.example.com 443", "web 203.0.113.2 443"} {
		if d := expectCauses(t, m, q, FindingFact).Diagnosis; !strings.Contains(said(d), fmt.Sprint("At revision ", moved)) {
			t.Errorf("%s: %s", q, said(d))
		}
	}
}

func TestTheEndOfATTLAllowsNothing(t *testing.T) {
	const rules = "egress: [{toEntities: [world]}, " + toDNS + "]"
	m := shop(t)
	m.apply(webEgress(rules))
	m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
	denied := m.apply(webEgress(rules + ", egressDeny: [{toCIDR: [203.0.113.0/24]}]"))
	m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
	expectCauses(t, m, "web a.example.com 443", FindingBroken, denied)
}

func TestAResponseForASearchDomain(t *testing.T) {
	m := shop(t)
	m.apply(webEgress("egress: [{toFQDNs: [{matchName: a.example.com}]}, " + toDNS + "]"))
	m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1"))
	m.must(m.forget("default", "web", "a.example.com.", "203.0.113.1"))
	web, _ := m.Log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: "web"})
	m.must(m.fact("one", &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{
		Node: "one", Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: web.Incarnation,
		Name: "a.example.com.default.svc.cluster.local.", Chain: []string{"a.example.com."},
		Addresses: []*eventpb.DnsAddress{{Address: []byte{203, 0, 113, 1}, ExpiresUnixNs: m.now + 100e9}},
	}}}))
	d := expectCauses(t, m, "web a.example.com 443", FindingNoUndoing).Diagnosis
	if !strings.Contains(said(d), "a.example.com.default.svc.cluster.local") {
		t.Errorf("the text lacks the name: %s", said(d))
	}
}

func TestAServiceInARuleIsACause(t *testing.T) {
	m := shop(t)
	m.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	m.apply(webEgress("egress: [{toServices: [{k8sService: {serviceName: db, namespace: default}}]}]"))
	expectRepair(t, m, "web db-1 80", m.serve(dbService("clusterIP: 10.96.0.50, selector: {far: 'yes'}, ports: [{port: 80}]")))
}

func TestAWrongHealthCheckIsACause(t *testing.T) {
	checked := func(port string) string {
		return "{apiVersion: v1, kind: Service, metadata: {name: db, annotations: {service.varve.net/health-check: 'http:" + port + "/'}}, " +
			"spec: {clusterIP: 10.96.0.50, selector: {far: 'yes'}, ports: [{port: 80}]}}"
	}
	m := shop(t)
	m.serve(checked("9090"))
	wrong := m.serve(checked("9091"))
	m.must(m.append(eventpb.Role_ROLE_NODE, "two",
		&eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: &eventpb.BackendsChecked{
			Node: "two", Service: &eventpb.ServiceRef{Namespace: "default", Name: "db"}, Failed: addressList([]string{"10.0.0.7"}),
		}}}))
	expectCauses(t, m, "web 10.96.0.50 80", FindingBroken, wrong)
}

func TestTheAddressOfAPodIsNoOtherDNSServer(t *testing.T) {
	m := shop(t)
	m.joinWithRange()
	m.must(m.pod("three", "kube-system", "dns", 140, map[string]string{"app": "dns"}))
	m.serve("{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}, " +
		"spec: {clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP}]}}")
	m.apply(webEgress("egress: [{toEntities: [world]}, {toCIDR: [10.0.0.140/32], toPorts: [{ports: [{port: '53'}]}]}]"))
	expectAnswer(t, m, dialled(t, "web a.example.com 443"), verdict.ResultDNSRefused, "")
}

// In random histories, the commands repair the connection, by a second reading of the log.
func TestCommandsRepair(t *testing.T) {
	t.Parallel()
	repaired := 0
	for seed := range uint64(250) {
		r, m := rand.New(rand.NewPCG(seed, 3)), shop(t)
		for range 40 {
			m.churn(r)
		}
		q := dialled(t, "web "+pick(r, "db", "db-2", "shop/db", "192.0.2.7")+" 80")
		why, err := (&Auditor{Past: m, span: 4}).Why(t.Context(), q, m.Newest())
		if ignoreAbsent(err) != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		hasCauses := why != nil && why.Diagnosis != nil && len(why.Diagnosis.Causes) > 0
		if !hasCauses || strings.Contains(finding.Text(why.Diagnosis.Findings...), "earlier ports") {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m.run(t, why.Diagnosis)
			expectAnswer(t, m, q, verdict.ResultAllowed, "")
		})
		repaired++
	}
	if repaired < 20 {
		t.Errorf("only %d histories had causes, so the test proves little", repaired)
	}
}
