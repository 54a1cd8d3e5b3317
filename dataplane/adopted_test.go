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

// A passive node adopts an interface, but leaves its packets to the programs of the other network.
func TestPassiveNodeAttachesNoPrograms(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	w := newNode(t, nil)
	w.check(w.Close())
	w.config.Passive = true
	w.open()
	w.check(w.SetupNode(ctx, gateways))
	w.start(nil, "a")
	other := newNS(t, "passive")
	w.wire(other, "theirs", netip.MustParsePrefix("198.51.100.0/24"))
	spec, err := w.FindInterface(ctx, other.Path(), "")
	w.check(err)
	ifindex, err := w.EnsureInterface(ctx, spec)
	w.check(err)
	wantNoPrograms := func(when string) {
		t.Helper()
		attached, err := w.objs.Attached()
		if want := []int{w.bind[w.pods["a"].id]}; err != nil || !slices.Equal(attached, want) {
			t.Errorf("%s: programs at the interfaces %v, %v; want them only at %v", when, attached, err, want)
		}
	}

	w.check(w.node.Do(func() error { return w.Dataplane.node.Guard.Attach(ifindex) })) // as an earlier run has done
	w.check(w.ActivateInterface(ctx, spec))
	wantNoPrograms("after the adoption")

	adopted := datapath.Bound{InterfaceSpec: spec, Ifindex: ifindex}
	if got, err := w.SuspectInterfaces(ctx, []datapath.Bound{adopted}); err != nil || len(got) > 0 {
		t.Errorf("suspects %q, %v; want none", got, err)
	}
	_, err = w.RepairInterface(ctx, adopted)
	w.check(err)
	wantNoPrograms("after a repair")
}

// A reply to a proxy goes back to the interface by which it has come, if the map devices has that one. Cilium's tunnel would drop it.
func TestRepliesToProxiesAvoidCiliumsTunnel(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	w := newNode(t, nil)
	const script = "ip link add cilium_vxlan index 700 type vxlan external; ip link add flannel.1 index 701 type vxlan id 1 dstport 4789"
	_, err := w.node.Output(ctx, "sh", "-ec", script)
	w.check(err)
	w.check(w.interfaces.RefreshDevices(ctx))
	for index, want := range map[uint32]bool{700: false, 701: true} {
		var device abi.Device
		if err := w.objs.Devices.Lookup(index, &device); (err == nil) != want {
			t.Errorf("interface %d: %v; want it in the map: %t", index, err, want)
		}
	}
}
