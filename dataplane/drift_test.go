package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/overlay"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
)

func TestDriftIsFoundAndRepairedUnderTraffic(t *testing.T) {
	t.Parallel()
	w := newDriftingNode(t)
	if found := w.pass(t); len(found) != 0 {
		t.Fatalf("found without any drift: %v", found)
	}
	b := w.pods["b"]
	allow := func(_ abi.PolicyKey, v abi.PolicyValue) bool { return v.Verdict == abi.VerdictAllow }
	ofA := func(k abi.IPCacheKey, _ abi.IPCacheValue) bool { return k.Addr == abi.AddrFrom(w.pods["a"].spec.IPv4) }
	for _, c := range append(w.hookDamages(t), []damage{
		{"policy row added", func(t *testing.T) {
			k, v := row(t, w.Maps().Policy, allow)
			k.Class, v.Row = 4711, 99
			w.check(w.pinned(t, "policy").Put(&k, &v))
		}, []string{"row policy: ", "extra"}},
		{"policy row edited", func(t *testing.T) {
			k, v := row(t, w.Maps().Policy, allow)
			v.Row = 77
			w.check(w.pinned(t, "policy").Put(&k, &v))
		}, []string{"row policy: ", "differs"}},
		{"endpoint row edited", func(t *testing.T) {
			k := abi.EndpointKey{Ifindex: uint32(w.bind[w.pods["a"].id])}
			_, v := row(t, w.Maps().Endpoints, func(have abi.EndpointKey, _ abi.EndpointValue) bool { return have == k })
			v.Identity = 4242
			w.check(w.pinned(t, "endpoints").Put(&k, &v))
		}, []string{"row endpoints: ", "differs: has id 1, identity 4242"}},
		{"ipcache row edited", func(t *testing.T) {
			k, v := row(t, w.Maps().IPCache, ofA)
			v.Peer = 9999
			w.check(w.pinned(t, "ipcache").Put(&k, &v))
		}, []string{"row ipcache: ", "10.77.1.1/32 differs: has identity 9999"}},
		{"ipcache row deleted", func(t *testing.T) {
			k, _ := row(t, w.Maps().IPCache, ofA)
			w.check(w.pinned(t, "ipcache").Delete(&k))
		}, []string{"10.77.1.1/32 missing"}},
		{"prefix added", func(t *testing.T) {
			k := prefix{PrefixLen: 104, Addr: allIPv4.Addr}
			k.Addr[12] = 11
			w.check(w.pinned(t, "ipcache_lpm").Put(&k, &abi.IPCacheValue{Peer: 5}))
		}, []string{"11.0.0.0/8 extra"}},
		{"switch turned off", func(t *testing.T) {
			s := w.settings
			s.NewFlowEvents = false
			w.check(w.pinned(t, "config").Put(uint32(0), &s))
		}, []string{"config config: "}},
		{"pins removed", func(*testing.T) {
			for _, pin := range []string{w.linkPin("b", "from"), w.linkPin("b", "to"), w.linkPin("c", "from"), filepath.Join(w.layout(), "maps", "policy")} {
				w.check(os.Remove(pin))
			}
		}, []string{"tcx ingress: its pin is gone", "tcx egress: its pin is gone", "pin maps/policy: it is gone"}},
		{"route and neighbours removed", func(*testing.T) {
			w.ip("route", "del", b.spec.IPv4.String())
			w.ip("-6", "neigh", "del", b.spec.IPv6.String(), "dev", b.spec.HostName)
			w.ip("neigh", "replace", b.spec.IPv4.String(), "lladdr", "02:00:00:00:00:99", "nud", "permanent", "dev", b.spec.HostName)
		}, []string{"has no route to 10.77.1.2", "has no permanent neighbour fd77::1:2", "has neighbour 10.77.1.2 at 02:00:00:00:00:99"}},
		{"gateways removed", func(*testing.T) {
			w.ip("addr", "del", "10.77.0.1/32", "dev", "lo")
			w.ip("addr", "del", "fd77::1/128", "dev", "lo")
			w.ip("-6", "route", "del", "unreachable", "fd77::1:0/112", "metric", "2147483647")
		}, []string{"range fd77::1:0/112: has no route", "gateway 10.77.0.1: is not on the loopback", "gateway fd77::1: is not on the loopback"}},
		{"sysctls changed", func(*testing.T) {
			w.check(w.node.Do(func() error {
				return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("0"), 0),
					os.WriteFile("/proc/sys/net/ipv4/conf/"+b.spec.HostName+"/proxy_arp", []byte("1"), 0))
			}))
		}, []string{"net.ipv4.ip_forward: is 0, want 1", "proxy_arp: is 1, want 0"}},
		{"forwarding switched off at the uplink", func(*testing.T) {
			w.ip("link", "add", "up0", "up", "type", "veth", "peer", "name", "up1")
			w.ip("route", "add", "203.0.113.0/24", "dev", "up0")
			w.check(w.node.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/up0/forwarding", []byte("0"), 0) }))
		}, []string{"net.ipv4.conf.up0.forwarding: is 0, want 1"}},
		{"forwarding switched off at a second uplink", func(*testing.T) {
			w.ip("link", "add", "up2", "up", "type", "veth", "peer", "name", "up3")
			w.ip("route", "add", "198.51.100.0/24", "dev", "up2", "table", "7")
			w.ip("route", "add", "2001:db8:7::/64", "dev", "up2")
			w.check(w.node.Do(func() error {
				return errors.Join(os.WriteFile("/proc/sys/net/ipv4/conf/up2/forwarding", []byte("0"), 0),
					os.WriteFile("/proc/sys/net/ipv6/conf/up2/forwarding", []byte("0"), 0))
			}))
		}, []string{"net.ipv4.conf.up2.forwarding: is 0, want 1", "net.ipv6.conf.up2.forwarding: is 0, want 1"}},
		{"MAC changed", func(*testing.T) {
			w.ip("link", "set", b.spec.HostName, "address", "02:00:00:00:00:98")
		}, []string{"has MAC 02:00:00:00:00:98"}},
	}...) {
		t.Run(c.name, func(t *testing.T) {
			found := w.disturb(t, func() { c.do(t) })
			var lines []string
			for _, f := range found {
				lines = append(lines, f.String())
			}
			text := strings.Join(lines, "\n")
			for _, want := range c.want {
				if !strings.Contains(text, want) {
					t.Errorf("not found: %q in\n%s", want, text)
				}
			}
		})
	}
}

func TestOursIsFirstAgainAfterOthersAreBeforeIt(t *testing.T) {
	t.Parallel()
	w := newDriftingNode(t)
	if !testns.HasTCX(t) {
		w.firstFilterTaken(t)
		return
	}
	for range 2 { // the second time, it uses the program that was loaded the first time
		w.ahead(t, "a", foreign(t, tcxDrop), ebpf.AttachTCXIngress, ebpf.AttachTCXEgress)
		found := w.pass(t)
		if len(found) != 2 {
			t.Fatalf("found %v, want one for each hook", found)
		}
		for _, f := range found {
			if f.Err != nil || !strings.Contains(f.What, "runs after program ") || !strings.Contains(f.What, "(foreign)") {
				t.Errorf("found %s", f)
			}
		}
		if got := reach(w.pods["a"].ns, w.pods["b"].spec.IPv4, 80, allBack); got != allBack {
			t.Errorf("after the repair: %+v", got)
		}
		if got := reach(w.pods["c"].ns, w.pods["b"].spec.IPv4, 80, noneBack); got != noneBack {
			t.Errorf("c reaches b: %+v", got)
		}
		if got := w.pass(t); len(got) != 0 {
			t.Errorf("found again: %v", got)
		}
	}
	// The next agent finds nothing to repair.
	w.check(w.Close())
	w.open()
	if _, err := w.sync(t.Context(), w.want, w.bind); err != nil {
		t.Fatal(err)
	}
	if got := w.pass(t); len(got) != 0 {
		t.Errorf("found after a restart: %v", got)
	}
}

func TestDeletedDenyIsBack(t *testing.T) {
	t.Parallel()
	w := newDriftingNode(t)
	for _, damage := range []func(){
		func() {
			k, _ := row(t, w.Maps().Policy, func(_ abi.PolicyKey, v abi.PolicyValue) bool { return v.Verdict == abi.VerdictDeny })
			w.check(w.pinned(t, "policy").Delete(&k))
		},
		func() {
			k, _ := row(t, w.Maps().Classes, func(abi.ClassKey, abi.ClassValue) bool { return true })
			w.check(w.pinned(t, "classes").Delete(&k))
		},
		func() {
			k, v := row(t, w.Maps().Endpoints, func(_ abi.EndpointKey, v abi.EndpointValue) bool { return v.ID == w.pods["c"].id })
			v.Identity = 4242
			w.check(w.pinned(t, "endpoints").Put(&k, &v))
		},
	} {
		damage()
		// A flow that got in through the gap ends at its next packet.
		c, err := w.pods["c"].ns.DialUDP(t.Context(), netip.AddrPortFrom(w.pods["b"].spec.IPv4, 80))
		w.check(err)
		if err := testns.RoundTrip(c, "hello", patience); err != nil {
			t.Errorf("the damage has no effect: %v", err)
		}
		if found := w.pass(t); len(found) != 1 {
			t.Errorf("found %v", found)
		}
		if err := testns.RoundTrip(c, "hello", silence); err == nil {
			t.Error("a denied flow continues")
		}
		w.check(c.Close())
	}
}

func TestInterfaceDownComesUp(t *testing.T) {
	t.Parallel()
	w := newDriftingNode(t)
	b := w.pods["b"]
	w.ip("link", "set", b.spec.HostName, "down")
	found := w.pass(t)
	if len(found) == 0 || !strings.Contains(found[0].What, "is down") {
		t.Errorf("found %v", found)
	}
	if got := reach(w.pods["a"].ns, b.spec.IPv6, 80, allBack); got != allBack {
		t.Errorf("after the repair: %+v", got)
	}
	if found := w.pass(t); len(found) != 0 {
		t.Errorf("found again: %v", found)
	}
}

func TestInterfaceGoneIsTold(t *testing.T) {
	t.Parallel()
	w := newDriftingNode(t)
	b := w.pods["b"]
	news := make(chan struct{}, 1)
	ctx, stop := context.WithCancel(t.Context())
	watched := make(chan error, 1)
	go func() {
		watched <- w.Watch(ctx, func() {
			select {
			case news <- struct{}{}:
			default:
			}
		})
	}()
	for heard := false; !heard; { // until the server listens
		w.ip("link", "set", "lo", "mtu", "60000")
		w.ip("link", "set", "lo", "mtu", "65536")
		select {
		case <-news:
			heard = true
		default:
		}
	}
	bound := datapath.Bound{InterfaceSpec: b.spec, Ifindex: w.bind[b.id]}
	if out, err := b.ns.Output(t.Context(), "ip", "link", "del", "eth0"); err != nil {
		t.Fatal(err, out)
	}
	for gone := false; !gone; {
		<-news
		suspects, err := w.SuspectInterfaces(t.Context(), []datapath.Bound{bound})
		w.check(err)
		gone = len(suspects) == 1 && suspects[0] == b.spec.HostName
	}
	stop()
	w.check(<-watched)
	found, err := w.RepairInterface(t.Context(), bound)
	w.check(err)
	if len(found) != 1 || !errors.Is(found[0].Err, datapath.ErrNoInterface) {
		t.Errorf("found %v", found)
	}
}

func TestEveryRowIsComparedWithinTheBound(t *testing.T) {
	t.Parallel()
	w := newNode(t, map[string]uint32{"classes": 200_000})
	w.add("a")
	w.apply(rule{pod: "a", direction: abi.Ingress, peer: "any"})
	const rows = 100_000
	keys, values := make([]abi.ClassKey, rows), make([]abi.ClassValue, rows)
	for i := range keys {
		keys[i], values[i] = abi.ClassKey{Scope: 7, Peer: uint64(i)}, abi.ClassValue{Class: uint64(i)}
	}
	_, err := w.Maps().Classes.Put(keys, values)
	w.check(err)
	want := w.syncer.have
	for i, k := range keys {
		want.classes[k] = values[i]
	}
	m, changes := w.objs.Classes, 0
	for name, damage := range map[string]func(i int) error{
		"deleted": func(i int) error { return m.Delete(&keys[i]) },
		"edited":  func(i int) error { return m.Put(&keys[i], &abi.ClassValue{Class: 1 << 40}) },
		"added":   func(i int) error { return m.Put(&abi.ClassKey{Scope: 8, Peer: uint64(i)}, &values[i]) },
	} {
		for i := range 3 {
			w.check(damage(i * 40_000))
			var found []datapath.Difference
			passes := 0
			for ; len(found) == 0 && passes < 3*sweepPasses; passes++ {
				// Other rows change all the time, also some that the sweep has passed already.
				added, removed := abi.ClassKey{Scope: 9, Peer: uint64(changes)}, keys[10+changes]
				changes++
				_, err := w.syncer.maps.Classes.Put([]abi.ClassKey{added}, values[:1])
				w.check(err)
				w.check(w.syncer.maps.Classes.Delete([]abi.ClassKey{removed}))
				want.classes[added] = values[0]
				delete(want.classes, removed)
				found, err = w.CheckRows(t.Context(), nil)
				w.check(err)
			}
			// One sweep may have passed the row already.
			if len(found) != 1 || passes > 2*sweepPasses {
				t.Errorf("%s: found %v after %d passes", name, found, passes)
			}
			w.syncer.have = want // the state after the next Sync
		}
	}
}

// The ipcache is compared by sums. The Syncer's own writes must not look like drift, and must not hide it.
func TestSumsFindEveryChangedPrefix(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.add("a")
	w.apply(rule{pod: "a", direction: abi.Ingress, peer: "any"})
	key := func(i int) abi.IPCacheKey {
		return abi.IPCacheKey{Addr: abi.AddrFrom(netip.AddrFrom4([4]byte{11, byte(i >> 16), byte(i >> 8), byte(i)}))}
	}
	have, m := w.syncer.have, w.syncer.maps.IPCache
	put := func(i int, v abi.IPCacheValue) {
		_, err := m.Put([]abi.IPCacheKey{key(i)}, []abi.IPCacheValue{v})
		w.check(err)
		have.prefixes.set(prefix{PrefixLen: fullLength, Addr: key(i).Addr}, v)
	}
	const rows = 20_000
	for i := range rows {
		put(i, abi.IPCacheValue{Peer: uint64(i)})
	}
	sweep := sweepBySum(m, true, func(k abi.IPCacheKey) prefix { return prefix{PrefixLen: fullLength, Addr: k.Addr} })
	changes := 100
	differs := func() bool {
		for range 2 * sweepPasses {
			changes += 2
			put(rows+changes, abi.IPCacheValue{Peer: 1})
			put(changes, abi.IPCacheValue{Peer: 2})
			w.check(m.Delete([]abi.IPCacheKey{key(changes + 1)}))
			have.prefixes.remove(prefix{PrefixLen: fullLength, Addr: key(changes + 1).Addr})
			differs, err := sweep.step(t.Context(), w.syncer)
			if w.check(err); differs {
				return true
			}
		}
		return false
	}
	kernel := w.objs.IPCache
	for name, damage := range map[string]func() error{
		"deleted": func() error { return kernel.Delete(key(1)) },
		"edited":  func() error { return kernel.Put(key(1), abi.IPCacheValue{Peer: 1, Ifindex: 9}) },
		"added":   func() error { return kernel.Put(key(9*rows), abi.IPCacheValue{}) },
		"swapped": func() error {
			return errors.Join(kernel.Put(key(1), abi.IPCacheValue{Peer: 2}), kernel.Put(key(2), abi.IPCacheValue{Peer: 1}))
		},
	} {
		if differs() {
			t.Fatal("the Syncer's own writes look like drift")
		}
		if w.check(damage()); !differs() {
			t.Errorf("%s: was not found", name)
		}
		put(1, abi.IPCacheValue{Peer: 1})
		put(2, abi.IPCacheValue{Peer: 2})
		put(9*rows, abi.IPCacheValue{})
		w.check(m.Delete([]abi.IPCacheKey{key(9 * rows)}))
		have.prefixes.remove(prefix{PrefixLen: fullLength, Addr: key(9 * rows).Addr})
	}
}

func TestRoutesToNodesAreReadOnlyAfterNews(t *testing.T) {
	t.Parallel()
	w := &driftingNode{testNode: newNode(t, nil)}
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	o := Overlay{
		Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4,
		Ranges: []netip.Prefix{netip.MustParsePrefix("10.78.0.0/24")},
	}
	ctx, stop := context.WithTimeout(t.Context(), overlay.RouteCheckInterval/2)
	watched := make(chan error, 1)
	go func() { watched <- w.Watch(ctx, func() {}) }()
	defer func() { stop(); w.check(<-watched) }()
	// until repeats the check until done returns true. read says whether the check has read the routes.
	until := func(what string, done func(found []datapath.Drift, read bool) bool) {
		t.Helper()
		for range timing.Every(ctx, time.Millisecond) {
			before := w.tunnel.RoutesComparedAt()
			found, _, err := w.EnsureOverlay(ctx, o)
			if w.check(err); done(found, w.tunnel.RoutesComparedAt() != before) {
				return
			}
		}
		t.Fatal("never:", what)
	}
	for _, damage := range []string{
		"route del 10.78.0.0/24", "route replace 10.78.0.0/24 dev " + datapath.OverlayDevice,
		"route add 10.79.0.0/24 dev " + datapath.OverlayDevice + " proto static",
		"link set " + datapath.OverlayDevice + " down", // the kernel does not announce that the route goes with it
	} {
		until("a check leaves out the routes", func(_ []datapath.Drift, read bool) bool { return !read })
		w.ip(strings.Fields(damage)...)
		until("repaired: "+damage, func(found []datapath.Drift, _ bool) bool {
			return slices.ContainsFunc(found, func(d datapath.Drift) bool { return d.Kind == datapath.DriftRoute })
		})
	}
	until("a check leaves out the routes", func(_ []datapath.Drift, read bool) bool { return !read })
	o.Ranges = []netip.Prefix{o.Ranges[0], netip.MustParsePrefix("10.78.1.0/24")}
	if found, _, err := w.EnsureOverlay(ctx, o); err != nil || len(found) != 1 {
		t.Errorf("a new range: %v, %v", found, err)
	}

	// Neither a node that comes or goes nor a container makes it read the routes. Late messages of the kernel about the
	// steps above do, so some rounds may be needed.
	w.Dataplane.node.Changes.ContainerPrefix.Store(new("vvtest"))
	compared, round := time.Time{}, 1
	until("three rounds leave out the routes", func([]datapath.Drift, bool) bool {
		compared = w.tunnel.RoutesComparedAt()
		for range 3 {
			round++
			o.Ranges = []netip.Prefix{o.Ranges[1], netip.MustParsePrefix(fmt.Sprintf("10.78.%d.0/24", round%256))}
			if found, _, err := w.EnsureOverlay(ctx, o); err != nil || len(found) != 2 {
				t.Fatalf("one range for another: %v, %v", found, err)
			}
			w.ip(strings.Fields(fmt.Sprintf("link add vvtest%d up type veth peer name vvtestp%[1]d", round))...)
			w.ip(strings.Fields(fmt.Sprintf("route add 10.80.0.%d/32 dev vvtest%d", round%256, round))...)
		}
		return w.tunnel.RoutesComparedAt() == compared
	})
	w.ip("route", "add", "10.81.0.0/24", "dev", "uplink")
	until("the routes are read, and right", func(found []datapath.Drift, _ bool) bool {
		if len(found) > 0 {
			t.Errorf("the changes have left %v", found)
		}
		return w.tunnel.RoutesComparedAt() != compared
	})
}

// Each message of the kernel makes the agent, and other programs, read the host's network again.
func TestACheckOfTheTunnelMakesNoNews(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	o := Overlay{
		Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4,
		Ranges: []netip.Prefix{netip.MustParsePrefix("10.78.0.0/24")},
	}
	_, _, err := w.EnsureOverlay(t.Context(), o)
	w.check(err)
	var news int
	w.check(w.node.Do(func() (err error) {
		if news, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE); err != nil {
			return err
		}
		return unix.Bind(news, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV4_ROUTE})
	}))
	defer func() { w.check(unix.Close(news)) }()
	_, _, err = w.EnsureOverlay(t.Context(), o)
	w.check(err)
	if n, err := unix.Read(news, make([]byte, 4096)); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("the kernel has sent %d bytes: %v", n, err)
	}
}

// Watch may get the kernel's message only after the next check.
func TestATunnelThatWasDownGetsItsRoutesAtOnce(t *testing.T) {
	t.Parallel()
	w := &driftingNode{testNode: newNode(t, nil)}
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	o := Overlay{
		Port: 8472, Addresses: []netip.Addr{outsideNet.Addr().Next()}, Gateway4: gateways.Gateway4,
		Ranges: []netip.Prefix{netip.MustParsePrefix("10.78.0.0/24")},
	}
	w.Dataplane.node.Changes.Watching.Store(true)
	_, _, err := w.EnsureOverlay(t.Context(), o)
	w.check(err)
	w.ip("link", "set", datapath.OverlayDevice, "down")
	found, _, err := w.EnsureOverlay(t.Context(), o)
	if w.check(err); !slices.ContainsFunc(found, func(d datapath.Drift) bool { return d.Object == "range 10.78.0.0/24" }) {
		t.Errorf("repaired only %v", found)
	}
}
