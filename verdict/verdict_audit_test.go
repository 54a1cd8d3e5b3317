package verdict_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

const audited = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: trial, annotations: {policy.varve.net/audit-mode: Enabled}}
spec:
  endpointSelector: {matchLabels: {app: web}}
  ingress:
  - fromEndpoints: [{matchLabels: {app: client}}]
  ingressDeny:
  - toPorts: [{ports: [{port: "22", protocol: TCP}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: ssh}
spec:
  endpointSelector: {matchLabels: {app: web}}
  enableDefaultDeny: {ingress: false}
  ingress:
  - fromEndpoints: [{matchLabels: {app: job}}]
    toPorts: [{ports: [{port: "22", protocol: TCP}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: strict}
spec:
  endpointSelector: {matchExpressions: [{key: app, operator: In, values: [closed, watched]}]}
  ingress:
  - fromEndpoints: [{matchLabels: {app: client}}]
  ingressDeny:
  - toPorts: [{ports: [{port: "22", protocol: TCP}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: trial-too, annotations: {policy.varve.net/audit-mode: Enabled}}
spec:
  endpointSelector: {matchLabels: {app: closed}}
  ingress: [{}]
`

// The answer distinguishes what is allowed from what passes only because of audit mode, and
// names what would deny it. A policy in audit mode is never the reason for a drop.
func TestAskAudited(t *testing.T) {
	state := fsm.New("default")
	w := writer(t, state)
	w.Node("n1", testevent.Node("n1"))
	for i, name := range []string{"web", "client", "job", "closed", "watched"} {
		w.Node("n1", testevent.Endpoint("n1", name, byte(1+i), func(e *eventpb.EndpointCreated) { e.PolicyAuditMode = name == "watched" }))
	}
	w.Admin(testevent.Policies(t, audited)...)
	view := state.View()
	for _, c := range []struct {
		from, to, port, ingress string
		audited                 bool
	}{
		{"client", "web", "80/tcp", "allow, rule, cnp/default/trial ingress[0] @7", false},
		{"job", "web", "80/tcp", "audit, default deny, isolated by cnp/default/trial[0] @7", true},
		{"client", "web", "22/tcp", "audit, rule, cnp/default/trial ingressDeny[0] @7", true},
		{"job", "web", "22/tcp", "audit, rule, cnp/default/trial ingressDeny[0] @7", true},
		{"client", "closed", "80/tcp", "allow, rule, cnp/default/strict ingress[0] @9", false},
		{"job", "closed", "80/tcp", "deny, default deny, isolated by cnp/default/strict[0] @9", false},
		{"client", "closed", "22/tcp", "deny, rule, cnp/default/strict ingressDeny[0] @9", false},
		{"client", "watched", "80/tcp", "allow, rule, cnp/default/strict ingress[0] @9", false},
		{"job", "watched", "80/tcp", "audit, default deny, isolated by cnp/default/strict[0] @9", true},
		{"client", "watched", "22/tcp", "audit, rule, cnp/default/strict ingressDeny[0] @9", true},
		{"web", "job", "80/tcp", "allow, not isolated", false},
	} {
		a := ask(t, view, c.from, c.to, c.port)
		if diff := cmp.Diff(c.ingress, text(a.Ingress)); diff != "" || a.Audited() != c.audited {
			t.Errorf("%s to %s, %s: audited %v (-want +got):\n%s", c.from, c.to, c.port, a.Audited(), diff)
		}
	}
}
