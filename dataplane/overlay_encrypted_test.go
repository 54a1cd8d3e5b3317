package dataplane

import (
	"net/netip"
	"testing"
)

// Another node sends frames as soon as this one has announced its keys. At a closed port, the host would answer them
// with an ICMP error that quotes the decrypted frame. Only the programs keep that error off the network.
func TestANodeThatEncryptsIsReadyBeforeItsFirstPeer(t *testing.T) {
	t.Parallel()
	w := &driftingNode{testNode: newNode(t, nil)}
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	o := Overlay{Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4, Encrypted: true}

	w.ip("link", "add", "other", "up", "type", "vxlan", "id", "7", "dstport", "8472")
	if _, _, err := w.EnsureOverlay(t.Context(), o); err == nil {
		t.Error("no error, although another device has the port")
	}
	var attached []int
	w.check(w.node.Do(func() (err error) { attached, err = w.objs.AttachedUplinks(); return err }))
	if len(attached) == 0 {
		t.Error("without the tunnel, no interface has programs")
	}

	w.ip("link", "del", "other")
	_, _, err := w.EnsureOverlay(t.Context(), o)
	w.check(err)
	if open, err := w.node.Output(t.Context(), "ss", "-Hlun", "sport", "8472"); err != nil || open == "" {
		t.Errorf("the tunnel's port is closed: %v", err)
	}
}
