package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/projections"
)

// driftingNode is a node on which a may talk to b. For c, a deny overrides the allow for
// everyone.
type driftingNode struct {
	*testNode
	want  *projections.Tables
	trips atomic.Int64
}

var driftNode = NodeSpec{
	Gateway4: gateways.Gateway4, Gateway6: gateways.Gateway6,
	Ranges: []netip.Prefix{netip.MustParsePrefix("10.77.1.0/24"), netip.MustParsePrefix("fd77::1:0/112")},
}

func newDriftingNode(t *testing.T) *driftingNode {
	w := &driftingNode{testNode: newNode(t, nil)}
	rules := []rule{{pod: "b", direction: abi.Ingress, peer: "any"}, {pod: "b", direction: abi.Ingress, peer: "c", deny: true}}
	w.check(w.SetupNode(t.Context(), driftNode))
	w.start(rules, "a", "b", "c")
	w.want = w.tables(rules...)
	w.serve(w.pods["b"].ns, 80, w.pods["b"].ips()...)
	return w
}

// disturb changes something on the node while a talks to b and c tries to. Then it checks
// and repairs until a check finds nothing. It returns all findings.
func (w *driftingNode) disturb(t *testing.T, damage func()) []datapath.Drift {
	t.Helper()
	done := make(chan struct{})
	g, ctx := errgroup.WithContext(t.Context())
	for _, ip := range w.pods["b"].ips() {
		c, err := w.pods["a"].ns.DialUDP(ctx, netip.AddrPortFrom(ip, 80))
		w.check(err)
		g.Go(func() error { return roundTrips(c, &w.trips, done) })
		g.Go(func() error { return w.refused(ctx, ip, done) })
	}
	w.await(ctx, 20)
	damage()
	var all []datapath.Drift
	for {
		found := w.pass(t)
		if len(found) == 0 {
			break
		}
		for _, f := range found {
			if f.Err != nil {
				t.Errorf("%s", f)
			}
		}
		if all = append(all, found...); len(all) > 50 {
			t.Fatalf("the checks still find drift: %v", all)
		}
	}
	w.await(ctx, 20)
	close(done)
	w.check(g.Wait())
	if d, err := w.differences(w.want); err != nil || len(d) != 0 {
		t.Errorf("Verify: %v, %v", d, err)
	}
	return all
}

// await waits for some more round trips. Some of them must be on new flows.
func (w *driftingNode) await(ctx context.Context, n int64) {
	w.t.Helper()
	for was := w.trips.Load(); w.trips.Load() < was+n && ctx.Err() == nil; {
		if err := w.pods["a"].ns.ExchangeUDP(netip.AddrPortFrom(w.pods["b"].spec.IPv4, 80), patience); err != nil {
			w.t.Fatalf("a new flow: %v", err)
		}
	}
}

// refused sends packets from c to b until done is closed. There must be no reply.
func (w *driftingNode) refused(ctx context.Context, ip netip.Addr, done <-chan struct{}) error {
	for {
		select {
		case <-done:
			return nil
		case <-ctx.Done():
			return nil
		default:
		}
		if err := w.pods["c"].ns.ExchangeUDP(netip.AddrPortFrom(ip, 80), silence/10); err == nil {
			return fmt.Errorf("c reached %s", ip)
		}
	}
}

// pass runs all checks and repairs.
func (w *driftingNode) pass(t *testing.T) []datapath.Drift {
	t.Helper()
	ctx := t.Context()
	out, err := w.CheckShared(ctx, driftNode)
	w.check(err)
	var all []datapath.Bound
	by := make(map[string]datapath.Bound)
	for _, p := range w.pods {
		b := datapath.Bound{InterfaceSpec: p.spec, Ifindex: w.bind[p.id]}
		all, by[p.spec.HostName] = append(all, b), b
	}
	for range sweepPasses { // each pass checks only a part of the sysctls
		suspects, err := w.SuspectInterfaces(ctx, all)
		w.check(err)
		for _, name := range suspects {
			found, err := w.RepairInterface(ctx, by[name])
			w.check(err)
			out = append(out, found...)
		}
	}
	ds, err := w.CheckRows(ctx, w.want)
	w.check(err)
	for _, d := range ds {
		out = append(out, datapath.Drift{Kind: datapath.DriftRow, Object: d.Map, What: d.String()})
	}
	if len(ds) > 0 {
		_, err := w.sync(ctx, w.want, w.bind)
		w.check(err)
	}
	return out
}

func (w *driftingNode) layout() string {
	return filepath.Join(w.config.PinDir, "v"+strconv.Itoa(abi.Layout))
}

// pinned opens a map by its pin, as any other process can.
func (w *driftingNode) pinned(t *testing.T, name string) *ebpf.Map {
	t.Helper()
	m, err := ebpf.LoadPinnedMap(filepath.Join(w.layout(), "maps", name), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.check(m.Close()) })
	return m
}

func (w *driftingNode) linkPin(pod, suffix string) string {
	return filepath.Join(w.layout(), "links", strconv.Itoa(w.bind[w.pods[pod].id])+"-"+suffix)
}

func (w *driftingNode) link(t *testing.T, pod, suffix string) link.Link {
	t.Helper()
	l, err := link.LoadPinnedLink(w.linkPin(pod, suffix), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.check(l.Close()) })
	return l
}

func (w *driftingNode) ip(args ...string) {
	w.t.Helper()
	if out, err := w.node.Output(w.t.Context(), "ip", args...); err != nil {
		w.t.Fatalf("ip %v: %v: %s", args, err, out)
	}
}

// row finds a row that meets a condition.
func row[K, V comparable](t *testing.T, m Map[K, V], is func(K, V) bool) (K, V) {
	t.Helper()
	rows, err := m.Rows(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for k, v := range rows {
		if is(k, v) {
			return k, v
		}
	}
	t.Fatalf("map %s has no such row", m.Name())
	panic("unreachable")
}

// foreign returns a program that always ends with the same verdict.
func foreign(t *testing.T, verdict int32) *ebpf.Program {
	t.Helper()
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "foreign", Type: ebpf.SchedCLS, License: "GPL",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, verdict), asm.Return()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// ahead attaches a program before all others on a pod's host side.
func (w *driftingNode) ahead(t *testing.T, pod string, p *ebpf.Program, hooks ...ebpf.AttachType) {
	t.Helper()
	err := w.node.Do(func() error {
		for _, at := range hooks {
			l, err := link.AttachTCX(link.TCXOptions{Interface: w.bind[w.pods[pod].id], Program: p, Attach: at, Anchor: link.Head()})
			if err != nil {
				return err
			}
			t.Cleanup(func() { w.check(l.Close()) })
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

const (
	tcxNext = -1 // include/uapi/linux/bpf.h
	tcxDrop = 2
)

// damage is a change that somebody else makes to a node.
type damage struct {
	name string
	do   func(t *testing.T)
	want []string // parts of the expected findings
}

// hookDamages returns the damages for the way in which this kernel attaches programs.
func (w *driftingNode) hookDamages(t *testing.T) []damage {
	if !testns.HasTCX(t) {
		return []damage{
			{"egress filter removed", func(t *testing.T) {
				w.withFilter(t, "b", (*netlink.Handle).FilterDel)
			}, []string{w.pods["b"].spec.HostName + " tcx egress: its filter is gone"}},
			{"another program in the filter", func(t *testing.T) {
				w.withFilter(t, "b", func(nl *netlink.Handle, f netlink.Filter) error {
					f.(*netlink.BpfFilter).Fd = foreign(t, tcxNext).FD()
					return nl.FilterReplace(f)
				})
			}, []string{w.pods["b"].spec.HostName + " tcx egress: its filter is gone"}},
		}
	}
	return []damage{
		{"egress link detached", func(t *testing.T) {
			w.check(w.link(t, "b", "to").Detach())
		}, []string{w.pods["b"].spec.HostName + " tcx egress: its link is detached"}},
		{"another program in the link", func(t *testing.T) {
			w.check(w.link(t, "b", "to").Update(foreign(t, 0)))
		}, []string{"tcx egress: its link runs program", "(foreign)"}},
		{"a program before that of c", func(t *testing.T) {
			w.ahead(t, "c", foreign(t, tcxNext), ebpf.AttachTCXIngress)
		}, []string{w.pods["c"].spec.HostName + " tcx ingress: runs after program ", "(foreign)"}},
	}
}

// withFilter calls fn with the filter of a pod's egress hook.
func (w *driftingNode) withFilter(t *testing.T, pod string, fn func(*netlink.Handle, netlink.Filter) error) {
	t.Helper()
	w.check(w.node.Do(func() error {
		nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer nl.Close()
		host := &netlink.Dummy{LinkAttrs: netlink.LinkAttrs{Index: w.bind[w.pods[pod].id]}}
		filters, err := nl.FilterList(host, netlink.HANDLE_MIN_EGRESS)
		if err != nil || len(filters) != 1 {
			return fmt.Errorf("filters %v, want one: %w", filters, err)
		}
		return fn(nl, filters[0])
	}))
}

// firstFilterTaken: clsact has only one first place, and we cannot take it from another
// program. So the drift is reported as long as the other program has it, and repaired after
// that.
func (w *driftingNode) firstFilterTaken(t *testing.T) {
	t.Helper()
	w.withFilter(t, "b", func(nl *netlink.Handle, f netlink.Filter) error {
		filter := f.(*netlink.BpfFilter)
		filter.Fd, filter.Name = foreign(t, tcxNext).FD(), "foreign"
		return nl.FilterReplace(filter)
	})
	for range 2 {
		found := w.pass(t)
		if len(found) == 0 || !errors.Is(found[0].Err, bpf.ErrForeignFilter) {
			t.Fatalf("found %v, want %v", found, bpf.ErrForeignFilter)
		}
	}
	w.withFilter(t, "b", (*netlink.Handle).FilterDel)
	for _, f := range w.pass(t) {
		if f.Err != nil {
			t.Errorf("found %s", f)
		}
	}
	if got := w.pass(t); len(got) != 0 {
		t.Errorf("found again: %v", got)
	}
	if got := reach(w.pods["a"].ns, w.pods["b"].spec.IPv4, 80, allBack); got != allBack {
		t.Errorf("after the repair: %+v", got)
	}
}
