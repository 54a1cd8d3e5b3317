package cluster

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// An older leader cannot read which packets a node encrypts. The node announces its keys without that, and says
// it after the upgrade. Only one node encrypts, so the kernel needs no ESP.
func TestKeysBesideAnOlderNode(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1 := w.machine("n1")
	n1.Binary = testbin.Release(t, "8f5b229b")
	w.Start(n1)
	keys := w.File("keys", "1 rfc4106(gcm(aes)) "+strings.Repeat("5a", 20)+" 128\n")
	n2 := w.join("n2", "--enable-ipsec", "--encrypt-node", "--ipsec-key-file", keys)
	w.Prints(n1, "log tail", "node-encrypted")
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.Echo(n1.NS, 80, n1.Addr)
	w.speaks("in clear text", b.NS, append(a.addrs, n1.Addr)...)
	w.equal()

	w.restartWith("", n1)
	w.Prints(n1, "log export --format json", `"scope"`, `"exempt"`)
	w.equal()
}
