package dataplane

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// Beside a pair of our own, only the programs of an adopted interface are checked and repaired.
func TestDriftOfAdoptedInterface(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	w := newNode(t, nil)
	w.start([]rule{{pod: "a", direction: abi.Ingress, peer: "any"}}, "a")
	other := newNS(t, "other")
	w.wire(other, "theirs", netip.MustParsePrefix("198.51.100.0/24"))
	spec, err := w.FindInterface(ctx, other.Path(), "")
	w.check(err)
	ifindex, err := w.EnsureInterface(ctx, spec)
	w.check(err)
	w.check(w.ActivateInterface(ctx, spec))

	own := datapath.Bound{InterfaceSpec: w.pods["a"].spec, Ifindex: w.bind[w.pods["a"].id]}
	adopted := datapath.Bound{InterfaceSpec: spec, Ifindex: ifindex}
	expect := func(when string, want ...string) {
		t.Helper()
		for range sweepPasses {
			if got, err := w.SuspectInterfaces(ctx, []datapath.Bound{own, adopted}); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s: suspects %q, %v; want %q", when, got, err, want)
			}
		}
	}
	ip := func(args ...string) {
		t.Helper()
		_, err := w.node.Output(ctx, "ip", args...)
		w.check(err)
	}
	ip("link", "set", "down", "dev", "theirs")
	expect("after its owner has set it down")

	w.check(w.node.Do(func() error { return w.objs.Detach(ifindex) }))
	ip("link", "set", "down", "dev", own.HostName)
	expect("without its programs", own.HostName, "theirs")
	for b, kind := range map[datapath.Bound]datapath.DriftKind{own: datapath.DriftInterface, adopted: datapath.DriftLink} {
		found, err := w.RepairInterface(ctx, b)
		repaired := len(found) > 0 && found[0].Kind == kind && found[0].Err == nil
		if err != nil || !repaired {
			t.Errorf("repair of %s: %v, %v; want a repaired %s", b.HostName, found, err, kind)
		}
	}
	expect("after the repair")

	ip("link", "delete", "theirs")
	expect("after its removal", "theirs")
	if found, err := w.RepairInterface(ctx, adopted); err != nil || len(found) != 1 || !errors.Is(found[0].Err, datapath.ErrNoInterface) {
		t.Errorf("repair after its removal: %v, %v; want ErrNoInterface", found, err)
	}
}
