package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// isolated fails the test if one container reaches another.
func (w *testCluster) isolated(from, to *container) {
	w.Helper()
	w.Must(refused(from.NS, to.addrs...))
}

// restartIn starts the agent of a machine again, in an enforcement mode.
func (w *testCluster) restartIn(m *testcluster.Machine, mode string, more ...string) {
	w.Helper()
	m.Agent.Stop()
	w.Start(m, append(more, "--enable-policy", mode)...)
	w.equal()
}

// Packets and all that explains them follow the enforcement modes of two nodes.
func TestEnforcementModes(t *testing.T) {
	t.Parallel()
	const always, never = "enable-policy=always", "enable-policy=never"
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2", "--"+always)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.equal()
	w.isolated(a, b)
	w.isolated(b, a)
	w.speaks("the local host", n2.NS, b.addrs...)
	w.Prints(n1, "policy verdict --from a --to b --port 80", "default deny: its node has "+always)
	w.Prints(n1, "audit why -o wide --from b --to a --port 80", "egress: node n2 has "+always)
	w.Prints(n2, "observe --pod b", "default deny, ingress by "+always, "default deny, egress by "+always)
	w.Eventually("the page names the mode", func(ctx context.Context) error {
		r, err := n2.Client.Traffic.Explain(ctx,
			connect.NewRequest(&varvev1.ExplainTrafficRequest{From: "default/a", To: "default/b", Port: "80/TCP", Seconds: 3600}))
		if err == nil && !strings.Contains(r.Msg.Enforcement, always) {
			err = fmt.Errorf("it gets %v", r.Msg)
		}
		return err
	})
	status, err := n1.Status(t.Context())
	w.Must(err)

	// In audit mode the packets pass, and show which policies are missing.
	w.restartIn(n2, "always", "--policy-audit-mode")
	w.speaks("audit mode", a.NS, b.addrs...)
	w.Prints(n2, "policy suggest", "seen-b", "TCP", "UDP")
	w.restartIn(n2, "always")
	w.isolated(a, b)

	// The agent of n1 has just started, so it chooses now what it probes.
	w.restartIn(n1, "default")
	w.Prints(n1, "status -o wide", "1 of 1 other nodes answer")
	if out := w.Varve(n1, "status", "--wait", "--verbose", "-o", "json"); strings.Contains(out, "default/b") {
		t.Errorf("n1 probes an isolated endpoint:\n%s", out)
	}
	w.serveHTTP(b)
	w.policy(n1, "b",
		`{"endpointSelector": {"matchLabels": {"app": "b"}}, "enableDefaultDeny": {"ingress": false}, "ingress": `+onlyPublic+`}`)
	w.reachesOnlyPublic("a rule opens a port", a, b)
	w.isolated(a, b)

	w.policy(n1, "b", `{"endpointSelector": {}, "ingressDeny": [{"fromEntities": ["all"]}]}`)
	w.restartIn(n2, "never")
	w.speaks("nothing is enforced", a.NS, b.addrs...)
	w.isolated(b, a) // n1 still enforces
	w.Prints(n1, "policy verdict --from a --to b --port 80", "not enforced: its node has "+never)
	w.Prints(n1, fmt.Sprint("policy verdict --from a --to b --port 80 --at ", status.Revision), always)
	w.Prints(n1, "audit why --from a --to b --port 80", "No policy is enforced for default/b")
	w.Prints(n1, "audit why -o wide --from a --to b --port 80", "from denied to allowed", "ingress: node n2 has "+never)
	w.Prints(n2, "status --verify -o wide", "NO POLICY IS ENFORCED on this node")
	w.Prints(n1, "status -o wide", "NO POLICY IS ENFORCED on 1 of the other nodes")
	r, err := n1.Client.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: fmt.Sprintf(policy, "web")}))
	if err != nil || !strings.Contains(r.Msg.String(), never+": n2") {
		t.Errorf("applying a policy gives %v, %v; want a warning about n2", r, err)
	}
	w.Varve(n2, "audit", "verify")
}

// A mode that the log cannot take yet is reported, and comes into force by itself after the upgrade.
func TestEnforcementWaitsForAnUpgrade(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1 := w.machine("n1")
	n1.Binary = testbin.BuildOlder(t, "v0.8.0", "varve.event.v1.NodeJoined.enable_policy")
	w.Start(n1)
	n2 := w.join("n2", "--enable-policy=always")
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.failsWith(w.nodes[1:], "status", "enable-policy=always is NOT in force")
	w.speaks("before the upgrade", a.NS, b.addrs...)
	w.restartWith("", n1)
	w.Prints(n2, "status -o wide", "all endpoints are isolated")
	w.Eventually("b is isolated", func(context.Context) error { return refused(a.NS, b.addrs...) })
}
