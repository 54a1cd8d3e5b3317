//go:build guest

package dataplane

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/iface"
)

// With IPVLAN, which some kernels do not have, policy works as with veth pairs. newNode
// recognizes the mode by the name of the test.
func TestIPVLAN(t *testing.T) {
	t.Run("Traffic", TestTraffic)
	t.Run("Outside", outsideOfSlaves)
}

// The same tests, while policies and agents change.
func TestIPVLANChanges(t *testing.T) {
	t.Run("Revoked", TestRevokedAtTheNextPacket)
	t.Run("Undisturbed", TestAllowedStaysUndisturbed)
	t.Run("Agents", slavesOutliveAgents)
}

// A packet from outside is recognized whatever its source address is, and it can only come
// through the master. If a container removes its programs, they are attached again.
func outsideOfSlaves(t *testing.T) {
	w := newNode(t, nil)
	w.start([]rule{{pod: "b", direction: abi.Ingress, peer: "a"}}, "a", "b")
	a, b := w.pods["a"], w.pods["b"]
	server := outsideNet.Addr().Next().Next()
	w.serve(a.ns, 80, a.spec.IPv4)
	w.serve(b.ns, 80, b.spec.IPv4)
	w.serve(w.outside, 80, server)
	if got := reach(a.ns, server, 80, allBack); got != allBack {
		t.Errorf("a to outside: %+v", got)
	}
	if got := reach(w.outside, a.spec.IPv4, 80, allBack); got != allBack {
		t.Errorf("outside to a: %+v", got)
	}
	if got := reach(w.outside, b.spec.IPv4, 80, noneBack); got != noneBack {
		t.Errorf("outside to b, which admits a only: %+v", got)
	}
	lan := newNS(t, "lan")
	w.wire(lan, "lan", netip.MustParsePrefix("198.51.100.0/24"))
	if got := reach(lan, a.spec.IPv4, 80, noneBack); got != noneBack {
		t.Errorf("through another interface and the host's network stack: %+v", got)
	}

	spoofed := func() (n uint64) {
		counters, _, err := w.Counters()
		w.check(err)
		for _, c := range counters {
			if c.Reason == abi.SpoofedAddress {
				n += c.Packets
			}
		}
		return n
	}
	before := spoofed()
	_, err := w.outside.Output(t.Context(), "ip", "address", "add", a.spec.IPv4.String()+"/32", "dev", "lo")
	w.check(err)
	w.check(w.outside.Do(func() error {
		c, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a.spec.IPv4, 0)), net.UDPAddrFromAddrPort(netip.AddrPortFrom(b.spec.IPv4, 80)))
		if err != nil {
			return err
		}
		_, err = c.Write([]byte("x"))
		return errors.Join(err, c.Close())
	}))
	for deadline := time.Now().Add(patience); spoofed() == before; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a packet from outside with the address of a was not dropped for that")
		}
	}
	_, err = w.outside.Output(t.Context(), "ip", "address", "del", a.spec.IPv4.String()+"/32", "dev", "lo")
	w.check(err)

	all := []datapath.Bound{{InterfaceSpec: a.spec, Ifindex: w.bind[a.id]}, {InterfaceSpec: b.spec, Ifindex: w.bind[b.id]}}
	suspects := func() (names []string) {
		for range sweepPasses {
			some, err := w.SuspectInterfaces(t.Context(), all)
			w.check(err)
			names = append(names, some...)
		}
		return names
	}
	if got := suspects(); len(got) > 0 {
		t.Errorf("suspects %v, although nothing is wrong", got)
	}
	w.check(b.ns.Do(func() error {
		return netlink.QdiscDel(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: w.bind[b.id], Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}})
	}))
	if got := reach(w.outside, b.spec.IPv4, 80, allBack); got != allBack {
		t.Errorf("outside to b, which has no programs: %+v", got)
	}
	if got := suspects(); !slices.Equal(got, []string{b.spec.HostName}) {
		t.Errorf("suspects %v, want %s", got, b.spec.HostName)
	}
	found, err := w.RepairInterface(t.Context(), all[1])
	if err != nil || len(found) != 1 || found[0].Err != nil {
		t.Errorf("repaired %v, %v", found, err)
	}
	if got := reach(w.outside, b.spec.IPv4, 80, noneBack); got != noneBack {
		t.Errorf("after the repair: %+v", got)
	}
}

// A new agent finds the slaves, and does not connect containers in another mode beside
// them. All interface numbers are different, although each namespace assigns its own.
func slavesOutliveAgents(t *testing.T) {
	w := newNode(t, nil)
	w.start(nil, "a")
	a, b := w.pods["a"], w.spec("b")
	next := w.bind[a.id] + 1
	w.check(b.ns.Do(func() error {
		for i := range 3 {
			if err := netlink.LinkAdd(&netlink.Dummy{LinkAttrs: netlink.LinkAttrs{Name: "taken" + string(rune('0'+i)), Index: next + i}}); err != nil {
				return err
			}
		}
		return nil
	}))
	number, err := w.EnsureInterface(t.Context(), b.spec)
	if err != nil || number < next+3 {
		t.Fatalf("number %d, %v; want one from %d on", number, err, next+3)
	}
	if again, err := w.EnsureInterface(t.Context(), b.spec); err != nil || again != number {
		t.Errorf("made again it has %d, %v; want %d", again, err, number)
	}
	w.bind[b.id] = number
	w.apply()
	w.check(w.ActivateInterface(t.Context(), b.spec))
	w.serve(b.ns, 80, b.ips()...)
	w.check(w.Close())
	other := w.config
	other.Master = ""
	if d, err := open(other); !errors.Is(err, iface.ErrOtherMode) {
		t.Errorf("veth pairs beside slaves: %v, want iface.ErrOtherMode", err)
		if err == nil {
			w.check(d.Close())
		}
	}
	w.open()
	want := []string{a.spec.HostName, b.spec.HostName}
	slices.Sort(want)
	if got, err := w.ListInterfaces(t.Context()); err != nil || !slices.Equal(got, want) {
		t.Errorf("found %v, %v; want %v", got, err, want)
	}
	if got := reach(a.ns, b.spec.IPv6, 80, allBack); got != allBack {
		t.Errorf("a to b: %+v", got)
	}
	w.check(w.RemoveInterface(t.Context(), b.spec.HostName))
	if got, err := w.ListInterfaces(t.Context()); err != nil || !slices.Equal(got, []string{a.spec.HostName}) {
		t.Errorf("after one was removed: %v, %v", got, err)
	}
	// Another endpoint can use its address.
	c := w.spec("c")
	c.spec.IPv4, c.spec.IPv6 = b.spec.IPv4, b.spec.IPv6
	if _, err := w.EnsureInterface(t.Context(), c.spec); err != nil {
		t.Error(err)
	}
	w.check(w.RemoveInterface(t.Context(), c.spec.HostName))
	w.check(w.RemoveInterface(t.Context(), a.spec.HostName))
	w.check(w.Close())
	w.config = other
	w.open()
	if l, err := w.Dataplane.node.Link(NodeSlave); err != nil || l != nil {
		t.Errorf("the node's own slave exists without IPVLAN: %v, %v", l, err)
	}
}
