package audit

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func (m *memory) restartTwo(edit func(*eventpb.NodeJoined)) {
	joined := &eventpb.NodeJoined{Name: "two", Addresses: [][]byte{{10, 0, 0, 2}}}
	edit(joined)
	m.must(m.append(eventpb.Role_ROLE_NODE, "two", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}))
}

func (m *memory) updateDB(edit func(*eventpb.EndpointUpdated)) {
	e, _ := m.Log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: "db-2"})
	updated := &eventpb.EndpointUpdated{Ref: &eventpb.EndpointRef{Namespace: "default", Name: "db-2"}}
	updated.Incarnation, updated.Labels = e.Incarnation, e.Labels
	edit(updated)
	m.must(m.append(eventpb.Role_ROLE_NODE, "two", &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: updated}}))
}

func TestACauseSaysWhatChanged(t *testing.T) {
	httpPort := func(port uint32) func(*eventpb.EndpointUpdated) {
		return func(u *eventpb.EndpointUpdated) {
			u.NamedPorts = []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: port}}
		}
	}
	configure := func(m *memory, settings *eventpb.PolicyConfigured) {
		m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: settings}}))
	}
	const header = "ingress: [{toPorts: [{ports: [{port: '%', protocol: TCP}], rules: {http: [{headers: ['X-Token: secret-%']}]}}]}]"
	for _, c := range []struct {
		question string
		history  func(*memory)
		act      string
	}{
		{"web db-2 80", func(m *memory) {
			m.restartTwo(func(j *eventpb.NodeJoined) { j.PolicyAuditMode = true })
			m.apply(fromWeb("x", "80"))
			m.restartTwo(func(*eventpb.NodeJoined) {})
		}, "changed node two (policy-audit-mode turned off)"},
		{"web db-2 80", func(m *memory) {
			m.restartTwo(func(j *eventpb.NodeJoined) { j.EnablePolicy, j.Labels = "always", map[string]string{"rack": "a"} })
		}, "changed node two (enable-policy always added; label rack a added)"},
		{"web db-2 80", func(m *memory) {
			m.updateDB(func(u *eventpb.EndpointUpdated) { u.PolicyAuditMode = true })
			m.apply(fromWeb("x", "80"))
			m.updateDB(func(*eventpb.EndpointUpdated) {})
		}, "changed endpoint default/db-2 (policy-audit-mode turned off)"},
		{"web db-2 80", func(m *memory) {
			m.updateDB(httpPort(80))
			m.apply(fromWeb("web", "http"))
			m.updateDB(httpPort(81))
		}, "changed endpoint default/db-2 (named-ports[http].port from 80 to 81)"},
		{"web db-2 80", func(m *memory) {
			m.apply(fromWeb("web", "80"))
			m.must(m.relabel("default", "web", map[string]string{"app": "www"}))
		}, "changed endpoint default/web (label app from web to www)"},
		{"web db-2 80", func(m *memory) {
			m.must(m.namespace("default", map[string]string{"env": "prod"}))
			m.apply(dbIngress("ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.env: prod}}]}]"))
			m.must(m.namespace("default", nil))
		}, "changed namespace default (label env prod removed)"},
		{"10.0.0.1 db-2 80", func(m *memory) {
			configure(m, &eventpb.PolicyConfigured{CidrsMatchNodes: true})
			m.apply(dbIngress("ingress: [{fromCIDR: [10.0.0.0/30]}]"))
			configure(m, &eventpb.PolicyConfigured{})
		}, "(cidrs-match-nodes turned off)"},
		{"web db-2 80", func(m *memory) {
			const audited = "name: db, annotations: {" + policy.AnnotationAuditMode + ": Enabled}"
			m.apply(strings.Replace(fromWeb("x", "80"), "name: db", audited, 1))
			m.apply(fromWeb("x", "80"))
		}, "changed policy default/db (audit mode turned off)"},
		{"web db-2 80", func(m *memory) {
			m.apply(fromWeb("web", "80"))
			m.apply(fromWeb("x", "80"))
		}, "changed policy default/db (ingress peers from app=web to app=x)"},
		{"web db-2 80", func(m *memory) {
			m.apply(dbIngress("ingress: [" + ruleFrom("web", 80) + ", " + ruleFrom("x", 81) + "]"))
			m.apply(dbIngress("ingress: [" + ruleFrom("x", 81) + "]"))
		}, "changed policy default/db (ingress rule for app=web on 80/TCP, 80/UDP, 80/SCTP removed)"},
		{"web db-2 80", func(m *memory) {
			m.apply(dbIngress(strings.ReplaceAll(header, "%", "80")))
			m.apply(dbIngress(strings.ReplaceAll(header, "%", "81")))
		}, "changed policy default/db (ingress ports from 80/TCP to 81/TCP; ingress HTTP or TLS rules changed)"},
		{"web service:default/db 8", func(m *memory) {
			m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 8}]"))
			m.serve(dbService("clusterIP: 10.96.0.50, selector: {app: typo}, ports: [{port: 8}]"))
		}, "changed service default/db (selector app from db to typo)"},
	} {
		m := shop(t)
		c.history(m)
		a := &Auditor{Past: m}
		why, err := a.Why(t.Context(), dialled(t, c.question), m.Newest())
		if err != nil || why.Diagnosis == nil || len(why.Diagnosis.Causes) == 0 {
			t.Errorf("%s: %+v, %v; want a cause", c.act, why, err)
			continue
		}
		if got := why.FlipEvent.Act; !strings.HasSuffix(got, c.act) {
			t.Errorf("why says %q, want %q", got, c.act)
		}
		// Bisect prints the details of the act. The text of a node's event has its own.
		cause, _, err := a.FlipEvents(t.Context(), why.Flip)
		_, details, _ := strings.Cut(c.act, "(")
		if err != nil || (!changesNode(cause.Kind) && !strings.Contains(cause.Act, details)) {
			t.Errorf("bisect says %q, %v; want %q in it", cause.Act, err, details)
		}
	}
}
