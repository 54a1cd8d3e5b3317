package bpf

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestDeprecatedGuard(t *testing.T) {
	w := newTestbed(t, smallSizes())
	g, ifindex := NewGuard(w.o), int(w.a.ifindex)
	defer g.Close()
	wantSound := func(want bool) {
		t.Helper()
		var got bool
		do(t, w.ns, func() (err error) { got, err = g.Sound(ifindex); return err })
		if got != want {
			t.Fatalf("sound: %t, want %t", got, want)
		}
	}
	do(t, w.ns, func() error { return g.Attach(ifindex) })
	wantSound(true)
	do(t, w.ns, func() error { return g.Detach(ifindex) })
	wantSound(false)
	var found []Finding
	do(t, w.ns, func() (err error) { found, err = g.Interface(ifindex); return err })
	if len(found) == 0 || found[0].Err != nil {
		t.Errorf("findings %+v, want repaired hooks", found)
	}
	wantSound(true)

	pin := filepath.Join(w.o.dir, "maps", "policy")
	if err := os.Remove(pin); err != nil {
		t.Fatal(err)
	}
	found = g.MapPins()
	if _, err := os.Stat(pin); err != nil || len(found) != 1 || found[0].Object != "pin maps/policy" {
		t.Errorf("findings %+v, pin: %v", found, err)
	}

	do(t, w.ns, func() error { return netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Index: ifindex}}) })
	if err := g.Release(); err != nil || len(g.held) != 0 {
		t.Errorf("%d links of a removed interface are open: %v", len(g.held), err)
	}
}
