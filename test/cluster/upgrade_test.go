package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/version"
)

const service = `apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.77.1, selector: {app: web}, ports: [{port: 80}]}
`

var olderBinary = flag.String("older", "", "a varve of an older version, for TestUpgrade (default: each release with clusters)")

// A cluster of a release is upgraded node by node. Denied packets must stay denied, and appends must go on at all
// nodes. With the last release, containers must also lose no packet, and one node goes back for a while. With an
// earlier one, containers must work again after each step.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	if *olderBinary != "" {
		upgrade(t, *olderBinary, true)
		return
	}
	rollbacks(t)
	for _, release := range version.Releases()[1:] { // the first has no clusters
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			upgrade(t, testbin.Release(t, release), release == version.LastRelease())
		})
	}
}

func upgrade(t *testing.T, older string, oneStep bool) {
	w := olderCluster(t, older)
	var ring []*container
	for _, m := range w.nodes { // an upgraded node reports it in a field that older ones cannot read
		w.IP(m.NS, "address add 169.254.20.10/32 dev lo")
	}
	for i, m := range w.nodes {
		ring = append(ring, w.run(m, fmt.Sprint("c", i), "--labels", "team=ring"))
	}
	strangers := []*container{w.run(w.nodes[0], "stranger0"), w.run(w.nodes[1], "stranger1")}
	w.policy(w.nodes[0], "ring", `{"endpointSelector": {"matchLabels": {"team": "ring"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"team": "ring"}}]}]}`)
	w.equal()
	known, err := corrections(t.Context(), w.nodes[0])
	if err != nil && !strings.Contains(err.Error(), "unknown command") { // 1d09b2af knows none
		t.Fatal(err)
	}

	ringSpeaks := func() {
		for i, from := range ring {
			to := ring[(i+1)%len(ring)]
			w.speaks(from.name+" to "+to.name, from.NS, to.addrs...)
		}
	}
	ringSpeaks()
	load := w.startLoad()
	for i, from := range ring {
		for _, a := range ring[(i+1)%len(ring)].addrs {
			if oneStep {
				load.allowed(from, a)
			}
			load.denied(strangers[i%2], a) // it is on another node than a
		}
	}
	step := func(m *testcluster.Machine, binary string) {
		w.restartWith(binary, m)
		w.together()
		load.goesOn()
		ringSpeaks()
	}
	step(w.nodes[1], "")
	step(w.nodes[2], "")
	if oneStep {
		step(w.nodes[0], "")
		step(w.nodes[0], older)
	}

	// A container of an upgraded node and one of an older node get to know each other in the mixed cluster.
	upgraded, old := w.run(w.nodes[1], "upgraded", "--labels", "team=ring"), w.run(w.nodes[3], "old", "--labels", "team=ring")
	w.speaks("from an upgraded node to an older one", upgraded.NS, old.addrs...)
	w.speaks("from an older node to an upgraded one", old.NS, upgraded.addrs...)

	step(w.nodes[3], "")
	w.corrected(w.nodes[1], known...)
	step(w.nodes[0], "")
	// The corrections of 560ccace need no finish. A later release has created the cluster with its own.
	w.corrected(w.nodes[3], fsm.Corrections()[:max(int(fsm.CorrectionPoolsAroundNodes), len(known))]...)
	w.PrintsMatch(w.nodes[0], "is finished", "cluster", "upgrade", "finish")
	w.corrected(w.nodes[3], fsm.Corrections()...)
	load.finish()
	w.equal()
	if err := refused(strangers[0].NS, old.addrs...); err != nil {
		t.Error(err)
	}
	for _, n := range w.voters(3).Nodes {
		if slices.Contains(version.Releases(), n.Version) {
			t.Errorf("%s still has the version %s", n.Name, n.Version)
		}
	}
}

// olderCluster starts three voters and a worker with a binary.
func olderCluster(t *testing.T, older string) *testCluster {
	t.Helper()
	w := newTestCluster(t)
	for i := range 4 {
		m := w.machine(fmt.Sprintf("n%d", i+1))
		m.Binary = older
		if i == 0 {
			w.Start(m)
		} else {
			w.Start(m, w.invitation()...)
		}
	}
	w.voters(3)
	return w
}

// restartWith restarts the agent of a node with another binary; empty: today's.
func (w *testCluster) restartWith(binary string, m *testcluster.Machine) {
	w.Helper()
	m.Agent.Stop()
	m.Binary = binary
	w.Restart(m)
}

// A cluster is upgraded node by node while clients append on all nodes, and one node goes back to the older version
// for a while. The older version is today's without services. They must be refused until all nodes know them, and no
// node may stop.
func TestUpgradeRefusesNewEvents(t *testing.T) {
	t.Parallel()
	older := testbin.BuildOlder(t, "v0.9.0", "varve.event.v1.Event.service_set")
	w := olderCluster(t, older)
	file := w.File("service.yaml", service)
	apply := func(ctx context.Context, m *testcluster.Machine) error {
		_, err := m.Change(ctx, "service", "apply", "-f", file)
		return err
	}

	load := w.startLoad()
	last := w.nodes[3]
	for _, m := range w.nodes[:3] {
		w.restartWith("", m)
		for _, at := range []*testcluster.Machine{m, last} {
			if err := apply(t.Context(), at); err == nil {
				t.Errorf("%s accepts a service, and %s cannot read it", at.Name, last.Name)
			}
		}
	}
	// The leader first has to hear from the node that was upgraded last.
	w.Eventually("the refusal says which node to upgrade", func(ctx context.Context) error {
		err := apply(ctx, w.nodes[2])
		if err != nil && strings.Contains(err.Error(), "node "+last.Name+", of version v0.9.0, cannot read Event.service_set; upgrade that node first") {
			return nil
		}
		return fmt.Errorf("it says: %w", err)
	})
	w.restartWith(older, w.nodes[0]) // the cluster uses nothing new while a node has the older version
	w.together()
	w.restartWith("", last)
	w.restartWith("", w.nodes[0])
	w.Eventually("services can be used", func(ctx context.Context) error { return apply(ctx, last) })
	w.together()

	// Now nobody can go back. Who tries must not get another state than the others.
	w.wantTooOld(older, last)
	w.restartWith("", last)
	load.finish()
}

// wantTooOld restarts a node with a binary that must stop at the log.
func (w *testCluster) wantTooOld(older string, m *testcluster.Machine) {
	w.Helper()
	m.Agent.Stop()
	m.Binary = older
	w.Must(m.Restart())
	w.Eventually("the older version says what is wrong", func(context.Context) error {
		if said := m.Agent.Log(); !strings.Contains(said, "upgrade needed") {
			return fmt.Errorf("it says %s", said)
		}
		return nil
	})
}

// A cluster is upgraded while a node of the older version is off, so that it cannot say what it can read. The
// upgraded nodes must keep their tunnel. The leader must refuse only what is really new, if it has run the older
// version itself.
func TestUpgradeWhileANodeIsOff(t *testing.T) {
	t.Parallel()
	older := testbin.BuildOlder(t, "v0.9.0", "varve.event.v1.Event.service_set")
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary, n2.Binary = older, older
	w.Start(n1)
	w.Start(n2, w.invitation()...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.speaks("before the upgrade", a.NS, b.addrs...)
	n2.Agent.Stop() // its kernel goes on

	n1.Agent.Stop()
	n1.Binary = ""
	w.Start(n1)
	w.Varve(n1, "node", "add-range", "n1") // the first versions did not have this event

	// Without its memory of the older version, n1 is like a new machine. A new zone makes it describe itself.
	n1.Agent.Stop()
	w.Must(os.Remove(filepath.Join(n1.State(), "vocabularies.json")))
	w.Start(n1, "--zone", "first")
	w.Varve(n1, "status", "--wait")
	if out, err := n1.Varve(t.Context(), "node", "add-range", "n1"); err == nil || !strings.Contains(err.Error(), "upgrade that node first") {
		t.Errorf("an event that n2 may not know: %s, %v", out, err)
	}
	w.speaks("after the upgrade", a.NS, b.addrs...)
}
