package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testbin"
	"github.com/varve-net/varve/internal/testcluster"
)

const service = `apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.0.1, selector: {app: web}, ports: [{port: 80}]}
`

var olderBinary = flag.String("older", "", "a varve of an older version, for TestUpgrade (default: this version without services)")

// A cluster is upgraded node by node while clients append on all nodes, and one node goes back to the older version
// for a while. Services are new to the older version. They must be refused until all nodes know them, and no node
// may stop.
func TestUpgrade(t *testing.T) {
	older := *olderBinary
	if older == "" {
		older = testbin.BuildOlder(t, "v0.9.0", "varve.event.v1.Event.service_set")
	}
	w := newTestCluster(t)
	for i := range 4 {
		m := w.machine(fmt.Sprintf("n%d", i+1))
		m.Binary = older
		if i == 0 {
			w.start(m)
		} else {
			w.start(m, w.invitation()...)
		}
	}
	w.voters(3)
	file := filepath.Join(t.TempDir(), "service.yaml")
	if err := os.WriteFile(file, []byte(service), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := func(ctx context.Context, m *testcluster.Machine) error {
		_, err := m.Varve(ctx, "service", "apply", "-f", file)
		return err
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	counters := make([]*counter, len(w.nodes))
	for i, m := range w.nodes {
		counters[i] = &counter{stream: "test/" + m.Name, rest: 50 * time.Millisecond}
		running.Go(func() { counters[i].run(ctx, t, m) })
	}
	run := func(binary string, nodes ...*testcluster.Machine) {
		for _, m := range nodes {
			m.Agent.Stop()
			m.Binary = binary
			if err := m.Restart(); err != nil {
				t.Fatal(err)
			}
			w.ready(m)
		}
	}
	last := w.nodes[3]
	for _, m := range w.nodes[:3] {
		run("", m)
		for _, at := range []*testcluster.Machine{m, last} {
			if err := apply(t.Context(), at); err == nil {
				t.Errorf("%s accepts a service, and %s cannot read it", at.Name, last.Name)
			}
		}
	}
	if *olderBinary == "" {
		// The leader first has to hear from the node that was upgraded last.
		w.eventually("the refusal says which node to upgrade", func(ctx context.Context) error {
			err := apply(ctx, w.nodes[2])
			if err != nil && strings.Contains(err.Error(), "node "+last.Name+", of version v0.9.0, cannot read Event.service_set; upgrade that node first") {
				return nil
			}
			return fmt.Errorf("it says: %w", err)
		})
	}
	run(older, w.nodes[0]) // the cluster uses nothing new while a node has the older version
	w.together()
	run("", last)
	run("", w.nodes[0])
	w.eventually("services can be used", func(ctx context.Context) error { return apply(ctx, last) })
	w.together()

	// Now nobody can go back. Who tries must not get another state than the others.
	last.Agent.Stop()
	last.Binary = older
	if err := last.Restart(); err != nil {
		t.Fatal(err)
	}
	w.eventually("the older version says what is wrong", func(context.Context) error {
		if said := last.Agent.Log(); !strings.Contains(said, "upgrade needed") {
			return fmt.Errorf("it says %s", said)
		}
		return nil
	})
	run("", last)
	cancel()
	running.Wait()
	w.equal()
	w.verified()
	for _, c := range counters {
		c.check(w)
	}
}

// A cluster is upgraded while a node of the older version is off, so that it cannot say what it can read. The
// upgraded nodes must keep their tunnel. The leader must refuse only what is really new, if it has run the older
// version itself.
func TestUpgradeWhileANodeIsOff(t *testing.T) {
	older := testbin.BuildOlder(t, "v0.9.0", "varve.event.v1.Event.service_set")
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary, n2.Binary = older, older
	w.start(n1)
	w.start(n2, w.invitation()...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.speaks("before the upgrade", a.NS, b.addrs...)
	n2.Agent.Stop() // its kernel goes on

	n1.Agent.Stop()
	n1.Binary = ""
	w.start(n1)
	w.varve(n1, "node", "add-range", "n1") // the first versions did not have this event

	// Without its memory of the older version, n1 is like a new machine. A new zone makes it describe itself.
	n1.Agent.Stop()
	if err := os.Remove(filepath.Join(n1.State(), "vocabularies.json")); err != nil {
		t.Fatal(err)
	}
	w.start(n1, "--zone", "first")
	w.varve(n1, "status", "--wait")
	if out, err := n1.Varve(t.Context(), "node", "add-range", "n1"); err == nil || !strings.Contains(err.Error(), "upgrade that node first") {
		t.Errorf("an event that n2 may not know: %s, %v", out, err)
	}
	w.speaks("after the upgrade", a.NS, b.addrs...)
}
