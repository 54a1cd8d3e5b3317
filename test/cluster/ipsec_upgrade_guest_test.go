//go:build guest

package cluster

import (
	"context"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// A release encrypts the hosts' packets with policies of IPsec, and this version with its tunnel. While two nodes
// are upgraded one after the other, containers lose no packet, and nobody in the network reads anything.
func TestIPsecUpgrade(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary, n2.Binary = "/bin/varve-release", "/bin/varve-release"
	e := w.eavesdrop(n1)
	flags := func(m *testcluster.Machine) []string {
		return append(w.keyFile(m, 1), "--encrypt-node", "--enable-encryption-strict-mode")
	}
	w.Start(n1, flags(n1)...)
	w.Start(n2, append(w.invitation(), flags(n2)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.Echo(n1.NS, 80, n1.Addr)
	w.Echo(n2.NS, 80, n2.Addr)
	w.speaks("a to b", a.NS, b.addrs...)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(anything)

	stop := w.load(a.NS, b.addrs...)
	for _, m := range []*testcluster.Machine{n2, n1} {
		w.restartWith("", m)
		w.speaks("n1 to n2", n1.NS, n2.Addr)
		w.speaks("n2 to n1", n2.NS, n1.Addr)
		w.speaks("a to n2", a.NS, n2.Addr)
		w.speaks("b to n1", b.NS, n1.Addr)
		w.heard(e, "after the upgrade of "+m.Name)
	}
	if stop() == 0 {
		t.Error("no packet came back during the upgrade")
	}
}
