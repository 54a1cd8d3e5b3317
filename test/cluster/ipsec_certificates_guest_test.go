//go:build guest

package cluster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

var byCertificates = []string{"--enable-ipsec", "--ipsec-key-source=certificates", "--dns-proxy=off", "--flow-store-max-bytes=0"}

// keysInUse returns the file in which an agent keeps its keys until the next boot.
func keysInUse(m *testcluster.Machine) string {
	return filepath.Join(filepath.Dir(m.Socket()), "ipsec-keys")
}

// A cluster changes from a key file to certificates, and to --encrypt-node, one node after the other. It loses no
// packet by that, or by a rotation of the keys or of the CA. A node boots, and one is removed.
func TestIPsecByCertificates(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	e := w.eavesdrop(n1)
	w.Start(n1, w.keyFile(n1, 1)...)
	w.Start(n2, append(w.invitation(), w.keyFile(n2, 1)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.Echo(n2.NS, 80, n2.Addr)
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.speaks("a to b", a.NS, b.addrs...)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(anything)
	w.speaks("a container to another node", a.NS, n2.Addr)
	w.exchangesLong(a.NS, netip.AddrPortFrom(n2.Addr, 80))
	w.heard(e, "between a container and another node")
	e.Forbid(nil)
	w.says("without --encrypt-node", n1, []string{"encrypt", "status"}, "between n1 and n2; start the agents with --encrypt-node")

	before, containers, nodes := w.droppedByIPsec(), w.load(a.NS, b.addrs[0]), w.load(n1.NS, n2.Addr)
	w.newKeys(e, "the change to certificates", func() {
		for _, m := range w.nodes {
			m.Agent.Kill()
			w.Start(m, append([]string{"--encrypt-node", "--encrypt-node-exempt-ports=22"}, byCertificates...)...)
		}
	})
	e.Forbid(open)
	w.says("the new keys", n1, []string{"encrypt", "status"}, "certificate   certificate")
	w.says("what is exempt", n2, []string{"encrypt", "status"}, "ports 22/TCP, 4747/TCP of n2, n1")
	w.newKeys(e, "a rotation", func() { w.Varve(n2, "encrypt", "rotate") })
	w.newKeys(e, "a new CA", func() {
		w.Varve(n1, "cluster", "rotate-ca")
		w.Eventually("both nodes have signed a key with it", func(context.Context) error {
			for _, m := range w.nodes {
				c, err := trust.Open(m.Credentials())
				if err != nil {
					return err
				}
				text, _ := os.ReadFile(keysInUse(m))
				if len(c.Authorities()) == len(c.Authority()) || !strings.Contains(string(text), fmt.Sprintf("%x", sha256.Sum256(c.Authorities()))) {
					return fmt.Errorf("%s has not", m.Name)
				}
			}
			return nil
		})
	})
	w.newKeys(e, "the end of the old CA", func() { w.Varve(n1, "cluster", "retire-ca", "--force") }) // the token has the old one
	t.Logf("%d exchanges of containers and %d of nodes", containers(), nodes())
	if now := w.droppedByIPsec(); now != before {
		t.Errorf("the kernel's IPsec has dropped packets; before:\n%snow:\n%s", before, now)
	}
	w.keysStayInMemory(n1)

	w.Must(os.Remove(keysInUse(n2)))
	w.boots(n2, b, a.addrs[0])
	w.speaks("after a boot", a.NS, b.addrs[0], n2.Addr)
	w.heard(e, "through all changes")

	n2.Agent.Kill()
	w.Varve(n1, "node", "remove", "n2")
	w.Eventually("the keys of the removed node are gone", func(context.Context) error {
		if have := w.aeads(n1); len(have) > 0 {
			return fmt.Errorf("%d states", len(have))
		}
		return nil
	})
	if err := b.ExchangeUDP(netip.AddrPortFrom(a.addrs[0], 80), silence); err == nil {
		t.Error("a container of the removed node still reaches the cluster")
	}
}

// keysStayInMemory looks for a node's private keys wherever they must not be.
func (w *testCluster) keysStayInMemory(m *testcluster.Machine) {
	w.Helper()
	var private []string
	w.Eventually("the key of the file is forgotten", func(context.Context) error {
		text, err := os.ReadFile(keysInUse(m))
		private = nil
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, "pair ") {
				return fmt.Errorf("%s has another key than pairs", keysInUse(m))
			}
			private = append(private, line[len(line)-65:len(line)-1])
		}
		return err
	})
	if len(private) == 0 {
		w.Fatal("no key pair is stored")
	}
	for _, key := range w.aeads(m) {
		private = append(private, strings.TrimPrefix(key, "0x"))
	}
	w.searchKeys(private, m)
}
