package dataplane

import (
	"strings"
	"testing"
)

// Whether the node gets its slave depends on the kernel. If it does not, the error must name the remedy.
func TestMissingModuleForSlavesIsNamed(t *testing.T) {
	w := newNode(t, nil)
	w.check(w.Close())
	w.config.Master = "uplink"
	w.wire(newNS(t, "outside"), w.config.Master, outsideNet)
	w.open()
	if err := w.SetupNode(t.Context(), gateways); err != nil && !strings.Contains(err.Error(), "install the module ipvlan") {
		t.Errorf("got %v; want success, or the name of the module", err)
	}
}
