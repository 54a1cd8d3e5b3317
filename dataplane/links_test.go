package dataplane

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/iface"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netdump"
)

// picture returns everything that we have made in a namespace, and our pins.
func (w *testNode) picture() string {
	w.t.Helper()
	var out strings.Builder
	for _, args := range [][]string{
		{"-o", "link"}, {"-o", "addr"}, {"-4", "route", "show", "table", "all"}, {"-6", "route", "show", "table", "all"}, {"neigh"}, {"rule"},
	} {
		s, err := w.node.Output(context.Background(), "ip", args...)
		w.check(err)
		out.WriteString(s)
	}
	pins, err := filepath.Glob(filepath.Join(w.config.PinDir, "v*", "links", "*"))
	w.check(err)
	out.WriteString(strings.Join(pins, "\n"))
	return out.String()
}

func TestRemoveLeavesNothing(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	ctx := context.Background()
	empty := w.picture()
	w.start(everything("a", "b"), "a", "b")
	a, b := w.pods["a"], w.pods["b"]
	w.serve(b.ns, 80, b.ips()...)
	if got := reach(a.ns, b.spec.IPv6, 80, allBack); got != allBack {
		t.Fatalf("no traffic before the removal: %+v", got)
	}

	w.check(b.ns.Do(func() error { return nil }))
	for range 2 {
		for _, p := range []*pod{a, b} {
			w.check(w.RemoveInterface(ctx, p.spec.HostName))
		}
	}
	if diff := cmp.Diff(empty, w.picture()); diff != "" {
		t.Errorf("after removal (-before +after):\n%s", diff)
	}
	for _, p := range []*pod{a, b} {
		if s, err := p.ns.Output(ctx, "ip", "-o", "link", "show", "type", "veth"); err != nil || s != "" {
			t.Errorf("in %s: %q, %v, want no interface", p.name, s, err)
		}
	}
	w.pods = nil
	clear(w.bind)
	w.apply()
	if eps, err := w.Maps().Endpoints.Rows(ctx); err != nil || len(eps) != 0 {
		t.Errorf("endpoints map: %v, %v, want empty", eps, err)
	}
}

func TestRemoveAfterTheNamespace(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	empty := w.picture()
	w.start(everything("a"), "a")
	a := w.pods["a"]
	w.check(a.ns.Close())
	w.check(w.RemoveInterface(context.Background(), a.spec.HostName))
	if diff := cmp.Diff(empty, w.picture()); diff != "" {
		t.Errorf("after removal (-before +after):\n%s", diff)
	}
	_, err := w.EnsureInterface(context.Background(), a.spec)
	if !errors.Is(err, datapath.ErrNoNamespace) || !strings.Contains(err.Error(), a.spec.NetnsPath) {
		t.Errorf("EnsureInterface: %v, want ErrNoNamespace and the path", err)
	}
	if diff := cmp.Diff(empty, w.picture()); diff != "" {
		t.Errorf("after a refused EnsureInterface (-before +after):\n%s", diff)
	}
}

func TestNothingLeavesBeforeActivate(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.add("a")
	a := w.pods["a"]
	state := func() string {
		s, err := a.ns.Output(context.Background(), "ip", "-o", "link", "show", "eth0")
		w.check(err)
		return s
	}
	if s := state(); strings.Contains(s, ",UP") || strings.Contains(s, "<UP") {
		t.Errorf("container side is up: %s", s)
	}
	attached, err := w.Dataplane.node.Attached()
	w.check(err)
	if len(attached) != 1 || attached[0] != w.bind[a.id] {
		t.Errorf("programs on %v, want %d", attached, w.bind[a.id])
	}
	counters, _, err := w.Counters()
	w.check(err)
	for _, c := range counters {
		if c.Direction == abi.Egress {
			t.Errorf("the container has sent: %+v", c)
		}
	}
	w.apply(everything("a")...)
	for range 2 {
		w.check(w.ActivateInterface(context.Background(), a.spec))
	}
	if s := state(); !strings.Contains(s, ",UP") {
		t.Errorf("container side is down: %s", s)
	}
	w.serve(w.node, 80, hostnet.Gateways(gateways)...)
	for _, g := range hostnet.Gateways(gateways) {
		if got := reach(a.ns, g, 80, allBack); got != allBack {
			t.Errorf("to %s: %+v", g, got)
		}
	}
}

// A crash can happen after any step. The next EnsureInterface completes or replaces what
// exists.
func TestHalfMadeInterfaces(t *testing.T) {
	t.Parallel()
	for name, ruin := range map[string]func(w *testNode, p *pod){
		"only the pair": func(w *testNode, p *pod) {
			pod := w.openNS(p.ns)
			defer pod.Close()
			_, err := iface.CreatePair(w.Dataplane.node.Namespace, pod, w.Dataplane.node.Owner, p.spec)
			w.check(err)
		},
		"container side elsewhere": func(w *testNode, p *pod) {
			pod := w.openNS(newNS(w.t, "elsewhere"))
			defer pod.Close()
			_, err := iface.CreatePair(w.Dataplane.node.Namespace, pod, w.Dataplane.node.Owner, p.spec)
			w.check(err)
		},
		"no programs": func(w *testNode, p *pod) {
			ifindex, err := w.EnsureInterface(context.Background(), p.spec)
			w.check(err)
			w.check(w.Dataplane.node.Do(func() error { return w.objs.Detach(ifindex) }))
		},
		"no routes, other MAC and address": func(w *testNode, p *pod) {
			other := p.spec
			other.MAC[4]++
			other.IPv4, other.IPv6 = other.IPv4.Next(), other.IPv6.Next()
			_, err := w.EnsureInterface(context.Background(), other)
			w.check(err)
			_, err = w.node.Output(context.Background(), "ip", "route", "flush", "dev", p.spec.HostName)
			w.check(err)
		},
		"container side removed": func(w *testNode, p *pod) {
			_, err := w.EnsureInterface(context.Background(), p.spec)
			w.check(err)
			_, err = p.ns.Output(context.Background(), "ip", "link", "del", "eth0")
			w.check(err)
		},
		"complete": func(w *testNode, p *pod) {
			_, err := w.EnsureInterface(context.Background(), p.spec)
			w.check(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newNode(t, nil)
			p := w.spec("a")
			ruin(w, p)
			ifindex, err := w.EnsureInterface(context.Background(), p.spec)
			w.check(err)
			again, err := w.EnsureInterface(context.Background(), p.spec)
			w.check(err)
			if again != ifindex {
				t.Errorf("a second EnsureInterface gave interface %d, the first %d", again, ifindex)
			}
			w.bind[p.id] = ifindex
			w.apply(everything("a")...)
			w.check(w.ActivateInterface(context.Background(), p.spec))
			w.serve(p.ns, 80, p.ips()...)
			for _, a := range p.ips() {
				if got := reach(w.node, a, 80, allBack); got != allBack {
					t.Errorf("host to %s: %+v", a, got)
				}
			}
			if n, want := len(w.hostRoutes(p)), 2; n != want {
				t.Errorf("%d host routes of the pod, want %d", n, want)
			}
		})
	}
}

func (w *testNode) openNS(n *testns.NS) *netspace.Namespace {
	w.t.Helper()
	ns, err := netspace.Open(n.Path())
	w.check(err)
	return ns
}

// hostRoutes returns the routes through the host side, except for those that the kernel
// made.
func (w *testNode) hostRoutes(p *pod) []netlink.Route {
	w.t.Helper()
	node := w.openNS(w.node)
	defer node.Close()
	l, err := node.Link(p.spec.HostName)
	w.check(err)
	routes, err := netdump.Whole(context.Background(), func() ([]netlink.Route, error) { return node.Handle.RouteList(l, netlink.FAMILY_ALL) })
	w.check(err)
	return routes
}

// After a crash before the programs are attached, ListInterfaces finds the interface by its
// owner.
func TestListInterfacesHasWhatHasNoPrograms(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.add("whole")
	half, other := w.spec("half"), w.spec("other")
	us := w.Dataplane.node.Owner
	for p, by := range map[*pod]kernel.Owner{half: us, other: {GatewayMAC: us.GatewayMAC, Group: us.Group + 1}} {
		ns := w.openNS(p.ns)
		defer ns.Close()
		_, err := iface.CreatePair(w.Dataplane.node.Namespace, ns, by, p.spec)
		w.check(err)
	}
	want := []string{w.pods["whole"].spec.HostName, half.spec.HostName}
	slices.Sort(want)
	got, err := w.ListInterfaces(context.Background())
	w.check(err)
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("want all interfaces except those of the other agent (-want +got):\n%s", d)
	}
	w.check(w.RemoveInterface(context.Background(), half.spec.HostName))
	_, err = half.ns.Output(context.Background(), "ip", "link", "show", "eth0")
	if err == nil {
		t.Error("the container's side is still there")
	}
}

func TestForeignInterfacesAreLeftAlone(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	ctx := context.Background()
	a, b := w.spec("a"), w.spec("b")
	for _, args := range [][]string{
		{"link", "add", "eth0", "type", "veth", "peer", "name", "other"},
	} {
		_, err := a.ns.Output(ctx, "ip", args...)
		w.check(err)
	}
	_, err := w.node.Output(ctx, "ip", "link", "add", b.spec.HostName, "type", "veth", "peer", "name", "other")
	w.check(err)
	before := w.picture()

	_, err = w.EnsureInterface(ctx, a.spec)
	if !errors.Is(err, iface.ErrForeignInterface) || !strings.Contains(err.Error(), "eth0") {
		t.Errorf("EnsureInterface with a foreign eth0: %v", err)
	}
	_, err = w.EnsureInterface(ctx, b.spec)
	if !errors.Is(err, iface.ErrForeignInterface) || !strings.Contains(err.Error(), b.spec.HostName) {
		t.Errorf("EnsureInterface with a foreign host side: %v", err)
	}
	if err := w.RemoveInterface(ctx, b.spec.HostName); !errors.Is(err, iface.ErrForeignInterface) {
		t.Errorf("RemoveInterface: %v, want iface.ErrForeignInterface", err)
	}
	if diff := cmp.Diff(before, w.picture()); diff != "" {
		t.Errorf("after the refusals (-before +after):\n%s", diff)
	}
}

func TestOneFamily(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	p := w.spec("a")
	v4 := p.spec.IPv4
	p.spec.IPv6 = netip.Addr{}
	ifindex, err := w.EnsureInterface(context.Background(), p.spec)
	w.check(err)
	w.check(w.ActivateInterface(context.Background(), p.spec))
	s, err := p.ns.Output(context.Background(), "ip", "-o", "addr", "show", "dev", "eth0")
	w.check(err)
	if strings.Contains(s, "inet6") || !strings.Contains(s, v4.String()+"/32") {
		t.Errorf("addresses of interface %d: %s", ifindex, s)
	}
}

func TestNetnsID(t *testing.T) {
	a, b := newNS(t, "a"), newNS(t, "b")
	idA, errA := datapath.NetnsID(a.Path())
	idB, errB := datapath.NetnsID(b.Path())
	if errA != nil || errB != nil || idA == idB || !strings.Contains(idA, ":") {
		t.Errorf("ids %q, %v and %q, %v, want two different ones", idA, errA, idB, errB)
	}
	if _, err := datapath.NetnsID(a.Path() + "x"); !errors.Is(err, datapath.ErrNoNamespace) {
		t.Errorf("id of nothing: %v, want ErrNoNamespace", err)
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := netspace.Open(file); !errors.Is(err, datapath.ErrNoNamespace) {
		t.Errorf("open of a file: %v, want ErrNoNamespace", err)
	}
}

func TestManyAtOnce(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	empty := w.picture()
	var pods []*pod
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		pods = append(pods, w.spec(name))
	}
	for _, step := range []func(*pod) error{
		func(p *pod) error {
			_, err := w.EnsureInterface(context.Background(), p.spec)
			return err
		},
		func(p *pod) error { return w.ActivateInterface(context.Background(), p.spec) },
		func(p *pod) error { return w.RemoveInterface(context.Background(), p.spec.HostName) },
	} {
		var g errgroup.Group
		for _, p := range pods {
			g.Go(func() error { return step(p) })
		}
		w.check(g.Wait())
	}
	if diff := cmp.Diff(empty, w.picture()); diff != "" {
		t.Errorf("after removal (-before +after):\n%s", diff)
	}
}

func TestLeadsElsewhere(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.start(everything("a", "b"), "a", "b")
	a := w.pods["a"].spec
	ifindex, err := w.AdoptInterface(t.Context(), a.HostName)
	w.check(err)
	earlier := a
	earlier.MAC[5]++
	for spec, want := range map[*datapath.InterfaceSpec]bool{&a: false, &earlier: true} {
		if got, err := w.LeadsElsewhere(t.Context(), datapath.Bound{InterfaceSpec: *spec, Ifindex: ifindex}); got != want || err != nil {
			t.Errorf("for MAC %x: %t, %v, want %t", spec.MAC, got, err, want)
		}
	}
}
