package dataplane

import (
	"errors"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/overlay"
)

func (w *testNode) shell(script string) string {
	w.t.Helper()
	out, err := w.node.Output(w.t.Context(), "sh", "-ec", script)
	w.check(err)
	return out
}

// runRemedy runs the command that an error names.
func (w *testNode) runRemedy(err error) {
	w.t.Helper()
	if err == nil {
		w.t.Fatal("got no error, want one with a command")
	}
	command := regexp.MustCompile("run `(.*?)`").FindStringSubmatch(err.Error())
	if command == nil {
		w.t.Fatalf("the error names no command: %v", err)
	}
	w.shell(command[1])
}

func TestRouteOfAnotherNetworkToANodeStays(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	w.shell(`ip address add 172.16.0.9/24 dev uplink
		ip route add 10.78.0.0/24 via 172.16.0.1
		ip route add blackhole fd78::/64
		ip route add 10.78.2.0/24 via 172.16.0.1
		ip route add 10.78.3.0/24 via 172.16.0.3
		ip neighbour add 172.16.0.3 dev uplink lladdr 02:00:00:00:00:03`)
	cidrs := func(texts ...string) (all []netip.Prefix) {
		for _, text := range texts {
			all = append(all, netip.MustParsePrefix(text))
		}
		return all
	}
	o := Overlay{
		Port: 8472, Addresses: []netip.Addr{netip.MustParseAddr("172.16.0.9")}, Gateway4: gateways.Gateway4, Gateway6: gateways.Gateway6,
		Ranges: cidrs("10.78.0.0/24", "10.78.1.0/24", "fd78::/64"), Native: true,
		Direct: []overlay.DirectNode{{
			Addresses: []netip.Addr{netip.MustParseAddr("172.16.0.3")},
			Ranges:    cidrs("10.78.2.0/24", "10.78.3.0/24", "10.78.4.0/24"), // the route to the second one is as varve's
		}},
	}
	ensure := func() (open []error) {
		found, _, err := w.EnsureOverlay(t.Context(), o)
		w.check(err)
		for _, d := range found {
			if d.Err != nil {
				open = append(open, d.Err)
			}
		}
		return open
	}
	const list = "ip route show proto boot; ip -6 route show proto boot; ip neighbour show dev uplink nud permanent"
	before := w.shell(list)
	ensure()
	open := ensure()
	if diff := cmp.Diff(before, w.shell(list)); diff != "" || len(open) != 3 {
		t.Fatalf("the errors are %q, want three; the other network's routes (-before +after):\n%s", open, diff)
	}
	w.shell("ip route show 10.78.1.0/24 | grep " + datapath.OverlayDevice)

	for _, err := range open {
		w.runRemedy(err)
	}
	w.check(errors.Join(ensure()...))
	w.shell("ip route show 10.78.0.0/24 | grep varve; ip -6 route show fd78::/64 | grep varve; ip route show 10.78.2.0/24 | grep 172.16.0.3")

	o = Overlay{Gateway4: gateways.Gateway4}
	ensure()
	w.shell("ip route show 10.78.3.0/24 | grep .; ip neighbour show 172.16.0.3 | grep PERMANENT")
}

func TestRouteOfAnotherNetworkToAContainerStays(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	p := w.spec("a")
	w.shell("ip link add other up type bridge; ip route add " + p.spec.IPv4.String() + " dev other")
	_, err := w.EnsureInterface(t.Context(), p.spec)
	w.runRemedy(err)
	_, err = w.EnsureInterface(t.Context(), p.spec)
	w.check(err)

	w.shell("ip route add 198.51.100.0/24 dev " + p.spec.HostName)
	_, err = w.EnsureInterface(t.Context(), p.spec)
	w.check(err)
	w.shell("ip route show 198.51.100.0/24 | grep .")
}

func TestDeviceOfAnotherNetworkOnThePortStays(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	o := Overlay{
		Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4,
		Ranges: []netip.Prefix{netip.MustParsePrefix("10.78.0.0/24")},
	}
	for _, device := range []string{"cilium_vxlan up type vxlan external", "flannel.1 up type vxlan id 1"} {
		w.shell("ip link add " + device + " dstport 8472")
		_, _, err := w.EnsureOverlay(t.Context(), o)
		w.runRemedy(err)
		if !strings.Contains(err.Error(), "tunnelPort") {
			t.Errorf("the error does not name the Helm value: %v", err)
		}
	}
	_, _, err := w.EnsureOverlay(t.Context(), o)
	w.check(err)
}

// Cilium sends packets to its proxy with the same mark and table as varve.
func TestRuleAndRouteOfCiliumStay(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.shell(`for f in -4 -6; do
		ip $f rule add pref 9 fwmark 0x200/0xf00 lookup 2004 proto kernel
		ip $f route add local default dev lo table 2004 proto kernel
	done`)
	const list = "for f in -4 -6; do ip $f rule; ip $f route show table 2004; done"
	before := w.shell(list)
	spec := gateways
	spec.DNSProxy = true
	w.check(w.SetupNode(t.Context(), spec))
	w.shell("ip rule show pref 6 | grep goto; ip rule show pref 9 | grep 2004")
	if found, err := w.CheckShared(t.Context(), spec); err != nil || len(found) > 0 {
		t.Errorf("drift beside Cilium: %v, %v", found, err)
	}
	node := w.openNS(w.node)
	defer node.Close()
	left, err := hostnet.LeftRoutes(t.Context(), node, hostnet.Record{}, func(int) []netspace.IPRule { return nil })
	w.check(err)
	for _, l := range left {
		w.check(l.Remove())
	}
	if diff := cmp.Diff(before, w.shell(list)); diff != "" {
		t.Errorf("rules and routes after the cleanup (-before +after):\n%s", diff)
	}
}
