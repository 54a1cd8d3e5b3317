//go:build guest

package cluster

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/internal/x/version"
)

// While two nodes of the last release are upgraded one after the other, containers lose no packet, and nobody in the
// network reads anything.
func TestIPsecUpgrade(t *testing.T) {
	upgradeEncrypted(t, version.LastRelease(), (*testCluster).load)
}

// 8f5b229b encrypts the hosts' packets with policies of IPsec, and this version with its tunnel. The datapath restarts,
// so packets may be lost. But nobody in the network reads anything.
func TestIPsecUpgradeWithARestart(t *testing.T) {
	upgradeEncrypted(t, "8f5b229b", (*testCluster).lossyLoad)
}

// lossyLoad pings some addresses until stop, which tells how many pings came back.
func (w *testCluster) lossyLoad(from *testns.NS, addrs ...netip.Addr) (stop func() int64) {
	ctx, cancel := context.WithCancel(w.Context())
	var back int64
	var pinging sync.WaitGroup
	pinging.Go(func() {
		for range timing.Every(ctx, loadEvery) {
			for _, a := range addrs {
				if from.Ping(a, time.Second) == nil {
					back++
				}
			}
		}
	})
	stop = func() int64 {
		cancel()
		pinging.Wait()
		return back
	}
	w.Cleanup(func() { stop() })
	return stop
}

func upgradeEncrypted(t *testing.T, release string, load func(*testCluster, *testns.NS, ...netip.Addr) (stop func() int64)) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary = "/bin/varve-" + release
	n2.Binary = n1.Binary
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

	stop := load(w, a.NS, b.addrs...)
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
