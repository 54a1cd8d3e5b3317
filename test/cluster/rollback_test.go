package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	upgradeview "github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testproto"
	"github.com/varve-net/varve/internal/x/version"
)

// versions are the binaries of an upgrade. In the newer one, services are a new feature.
type versions struct {
	olderName    string
	older, newer string
	released     bool // the older one is a release
	readsAll     bool // the older one knows every field, so the finish does not stop it
}

// rollbacks are the subtests of TestUpgrade in which all nodes go back. Beside the last release there is a build that
// really lacks the new feature, and that records its vocabulary.
func rollbacks(t *testing.T) {
	t.Helper()
	for name, nodes := range map[string]int{"one node": 1, "three and a worker": 4} {
		for _, older := range []string{version.LastRelease(), "v0.9.0"} {
			t.Run("back to "+older+" with "+name, func(t *testing.T) {
				t.Parallel()
				v := versions{olderName: older, newer: testbin.BuildNewer(t, "v9.0.0", "Event.service_set")}
				v.released = slices.Contains(version.Releases(), older)
				if v.released {
					v.older = testbin.Release(t, older)
					v.readsAll = testproto.ReleaseReads(t, older, upgradeview.Vocabulary())
				} else {
					v.older = testbin.BuildOlder(t, older, "varve.event.v1.Event.service_set")
				}
				rollback(t, v, nodes)
			})
		}
	}
}

// rollback goes old, new, old, new, and finishes the upgrade, under traffic and appends.
func rollback(t *testing.T, v versions, nodes int) {
	t.Helper()
	w := newTestCluster(t)
	for i := range nodes {
		m := w.machine(fmt.Sprintf("n%d", i+1))
		m.Binary = v.older
		args := []string{"--snapshot-threshold=100", "--checkpoint-events=100", fmt.Sprint("--voter=", i < 3)}
		if i > 0 {
			args = append(args, w.invitation()...)
		}
		w.Start(m, args...)
	}
	w.voters(min(nodes, 3))
	first, last := w.nodes[0], w.nodes[nodes-1]
	server := w.run(last, "server", "--labels", "app=server")
	client := w.run(first, "client", "--labels", "app=client")
	stranger := w.run(first, "stranger")
	w.policy(first, "server", `{"endpointSelector": {"matchLabels": {"app": "server"}},
		"ingress": [{"fromEndpoints": [{"matchLabels": {"app": "client"}}]}]}`)
	w.equal()
	w.speaks("before the upgrade", client.NS, server.addrs...)
	file := w.File("service.yaml", service)

	load := w.startLoadAt(w.nodes[:min(nodes, 3)]) // a worker takes no notes
	for _, a := range server.addrs {
		load.allowed(client, a)
		load.denied(stranger, a)
	}
	roll := func(binary string, machines ...*testcluster.Machine) {
		for _, m := range machines {
			w.restartWith(binary, m)
			w.together()
			load.goesOn()
		}
	}
	upgradeAll := func() {
		roll(v.newer, w.nodes[:nodes-1]...)
		if nodes > 1 {
			w.PrintsMatch(first, `do not have version v9.0.0: n4 \(`+v.olderName, "cluster", "upgrade", "finish")
		}
		began := time.Now()
		roll(v.newer, last)
		w.wantWayBack(v.olderName, began, time.Now())
		for _, m := range w.nodes[:min(nodes, 3)] {
			w.PrintsMatch(m, "cannot read Event.service_set; run `varve cluster upgrade finish`", "service", "apply", "-f", file)
		}
	}

	upgradeAll()
	late := w.run(last, "late", "--labels", "app=late")
	w.policy(first, "late", `{"endpointSelector": {"matchLabels": {"app": "late"}},
		"ingress": [{"fromEndpoints": [{"matchLabels": {"app": "client"}}]}]}`)
	w.together()
	w.speaks("to a container from after the upgrade", client.NS, late.addrs...)
	load.allowed(client, late.addrs[0])
	load.denied(stranger, late.addrs[0])
	roll(v.older, w.nodes...)
	upgradeAll()

	w.PrintsMatch(first, "the upgrade to v9.0.0 is finished", "cluster", "upgrade", "finish")
	w.Varve(first, "service", "apply", "-f", file)
	w.PrintsMatch(first, "no upgrade is under way", "cluster", "upgrade", "finish")
	w.together()
	for _, m := range slices.Compact([]*testcluster.Machine{first, last}) {
		if v.readsAll {
			roll(v.older, m)
			roll(v.newer, m)
			continue
		}
		w.wantTooOld(v.older, m)
		if strings.Contains(m.Agent.Log(), "taking it from a voter") {
			t.Errorf("%s does not stop at its own history", m.Name)
		}
		load.goesOn()
		roll(v.newer, m)
	}
	load.finish()

	if v.released && !v.readsAll {
		w.wantJoinRefused(v.older)
	}
}

// wantJoinRefused starts a new machine with a binary that cannot read the log.
func (w *testCluster) wantJoinRefused(older string) {
	w.Helper()
	m := w.machine("too-old")
	m.Binary = older
	w.Must(m.Start(w.invitation()...))
	w.Eventually("the join is refused", func(context.Context) error {
		if !strings.Contains(m.Agent.Log(), "install v9.0.0 on this machine") {
			return errors.New(m.Agent.Log())
		}
		return nil
	})
	w.PrintsMatch(w.nodes[0], "no upgrade is under way", "cluster", "upgrade")
}

// wantWayBack waits until all nodes say that the cluster can go back, until a week after a time between two others.
func (w *testCluster) wantWayBack(previous string, earliest, latest time.Time) {
	w.Helper()
	for _, m := range w.nodes {
		var ends time.Time
		w.Eventually("the way back at "+m.Name, func(ctx context.Context) error {
			r, err := m.Client.Cluster.Upgrade(ctx, connect.NewRequest(&varvev1.UpgradeRequest{}))
			if err != nil {
				return err
			}
			ends = time.Unix(0, r.Msg.EndsUnixNs).UTC()
			upgraded := ends.AddDate(0, 0, -7)
			if r.Msg.Previous != previous || upgraded.Before(earliest) || upgraded.After(latest) {
				return fmt.Errorf("it says %v", r.Msg)
			}
			return nil
		})
		for _, command := range [][]string{{"status", "-o", "wide"}, {"cluster", "upgrade"}} {
			w.PrintsMatch(m, "(?s)go back to:? +"+previous+".*"+ends.Format(time.RFC3339)+".*Event.service_set", command...)
		}
	}
}

// The leader finishes an upgrade when the time of every node is over. Only a new correction waits for that.
func TestUpgradeEndsByItself(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary = testbin.Release(t, "1d09b2af") // it knows no correction
	n2.Binary = n1.Binary
	w.Start(n1)
	w.Start(n2, w.invitation()...)

	newer := testbin.BuildNewer(t, "v9.0.1", "Corrections.service_addresses")
	restart := func(m *testcluster.Machine, settings ...string) {
		m.Agent.Stop()
		m.Binary = newer
		w.Start(m, settings...)
	}
	restart(n1, "--upgrade-finish=v9.0.1")
	restart(n2, "--upgrade-finish-after=0", "--tofqdns-ttl-grace-period=1m")
	w.PrintsMatch(n2, "tofqdns-ttl-grace-period: give them as environment variables", "status", "-o", "wide")
	for _, m := range w.nodes {
		w.PrintsMatch(m, "(?s)Until: +you run .*corrections: +service-addresses", "cluster", "upgrade")
	}
	released := fsm.Corrections()[:fsm.CorrectionPoolsAroundNodes]
	w.corrected(n1, slices.DeleteFunc(released, func(x fsm.Correction) bool { return x == fsm.CorrectionServiceAddresses })...)

	restart(n2, "--upgrade-finish-after=5s")
	w.corrected(n2, fsm.Corrections()...)
	w.PrintsMatch(n2, "upgrade-finished", "log", "read")
	w.PrintsMatch(n2, "no upgrade is under way", "cluster", "upgrade")
}
