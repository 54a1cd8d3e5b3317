package cluster

import "testing"

// Only the worker encrypts, so the kernel needs no ESP.
func TestAWorkerAnnouncesItsKeys(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("w1", "--voter=false", "--enable-ipsec", "--ipsec-key-source=certificates")
	w.Prints(w.nodes[0], "log tail", "encryption/w1")
}
