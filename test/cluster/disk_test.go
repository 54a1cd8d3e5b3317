package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// withOwnDisk adds a machine whose state is on a disk of its own, and starts its agent.
func (w *testCluster) withOwnDisk(name string, args ...string) *testcluster.Machine {
	w.Helper()
	m := w.machine(name)
	w.Must(m.OwnDisk(w.Context()))
	w.Start(m, args...)
	return m
}

// A node whose disk hangs or is full enforces new policies, in the kernel and in the proxy. Afterwards it has every event.
func TestPolicyDoesNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	type disk func(m *testcluster.Machine, stuck bool) error
	hangs := (*testcluster.Machine).Freeze
	full := func(m *testcluster.Machine, stuck bool) error {
		if stuck {
			return m.Fill(testcluster.LowSpace)
		}
		return m.Free()
	}
	for name, c := range map[string]struct {
		role string
		disk disk
	}{
		"worker hangs": {"worker", hangs}, "voter hangs": {"voter", hangs}, "voter is full": {"voter", full}, "leader hangs": {"leader", hangs},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestCluster(t)
			admin := w.withOwnDisk("n1")
			var sick *testcluster.Machine
			if c.role == "worker" {
				sick = w.withOwnDisk("n2", w.invitation("--worker")...)
			} else {
				sick = w.withOwnDisk("n2", w.invitation()...)
				w.join("n3")
				w.voters(3)
			}
			if c.role == "leader" {
				admin, sick = sick, admin
			}
			client, api := w.run(admin, "a"), w.run(sick, "api")
			w.serveHTTP(api)
			w.speaks("without a policy", client.NS, api.addrs...)

			w.Must(c.disk(sick, true))
			heal := sync.OnceValue(func() error { return c.disk(sick, false) })
			defer heal()
			w.Eventually("an append", func(ctx context.Context) error { // a leader must be replaced first
				_, err := admin.Change(ctx, "namespace", "apply", "first")
				return err
			})
			w.policy(admin, "api", `{"endpointSelector": {"matchLabels": {"app": "api"}}, "ingress": [{"fromEntities": ["host"]}]}`)
			w.Eventually("a policy that denies", func(context.Context) error { return refused(client.NS, api.addrs...) })
			w.policy(admin, "api", `{"endpointSelector": {"matchLabels": {"app": "api"}}, "ingress": `+onlyPublic+`}`)
			w.reachesOnlyPublic("rules for requests", client, api)
			w.Varve(admin, "policy", "delete", "api")
			w.speaks("after the policy", client.NS, api.addrs...)

			w.Must(heal())
			w.equal()
			w.Eventually("the whole history", func(ctx context.Context) error {
				out, err := sick.Varve(ctx, "log", "read", "--log", sick.State())
				if err == nil && !strings.Contains(out, "policy-deleted") {
					err = fmt.Errorf("the history has only:\n%s", out)
				}
				return err
			})
			w.Varve(sick, "log", "verify")
		})
	}
}

// `policy apply` names a node that does not get the policy, also without --wait.
func TestApplyNamesNodesThatAreBehind(t *testing.T) {
	t.Parallel()
	w := found(t)
	n2 := w.machine("n2")
	w.Start(n2, w.invitation("--worker")...)
	w.Must(n2.Pause(true))
	defer n2.Pause(false)
	file := w.File("web.yaml", fmt.Sprintf(policy, "web"))
	if out, code := w.exitOf(w.nodes[0], "policy", "apply", file); code != 4 || !strings.Contains(out, "node n2 may not enforce it yet") {
		t.Errorf("policy apply exits with %d: %s", code, out)
	}
}
