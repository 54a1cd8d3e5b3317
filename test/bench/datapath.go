package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// runDatapath sends packets from one namespace to another over each path. Both ends run on one CPU, because waking up
// another CPU would take longer than everything else that is measured.
func runDatapath(ctx context.Context, p *plan, out sink) error {
	if err := p.measurePaths(ctx, "datapath", p.paths(), out); err != nil {
		return err
	}
	// One packet by BPF_PROG_RUN, with 100,000 endpoints and 100,000 flows in the maps.
	return goBenchmark{"./bpf", "Packet$", p.size(300_000, 1000), nil}.measure(ctx, p, 1, out)
}

// measurePaths measures each path in each mode, in alternating rounds.
func (p *plan) measurePaths(ctx context.Context, section string, paths []*path, out sink) error {
	down, err := setUp(ctx, paths)
	defer down()
	if err != nil {
		return err
	}
	modes := []struct{ mode, metric string }{
		{"rr", "TCP_RR, 1/s"}, {"crr", "TCP_CRR, 1/s"}, {"udp", "UDP_RR, 1/s"}, {"stream", "stream, Gbit/s"},
	}
	for round, out := range p.eachRound(out) {
		for _, m := range modes {
			if _, err := p.measureRound(ctx, paths, round, m.mode, cell{metric: m.metric, column: oneCPU}, out); err != nil {
				return err
			}
		}
		for _, pt := range paths {
			if pt.agent == 0 || pt.only != "" || round != min(1, p.rounds-1) {
				continue
			}
			if err := p.measureLive(ctx, pt, out); err != nil {
				return fmt.Errorf("%s, live traffic: %w", pt.label, err)
			}
		}
	}
	return nil
}

const oneCPU = "both ends on one CPU"

// measureRound lets the paths that a round needs take turns, and adds their rates to a column. Each round begins with
// another path.
func (p *plan) measureRound(ctx context.Context, paths []*path, round int, mode string, at cell, out sink) (map[*path]Traffic, error) {
	order := slices.Concat(paths[round%len(paths):], paths[:round%len(paths)])
	order = slices.DeleteFunc(order, func(pt *path) bool {
		return pt.only != "" && pt.only != mode || out.spares(cell{at.metric, "", pt.label})
	})
	all, err := p.takeTurns(ctx, order, mode)
	if err != nil {
		return nil, err
	}
	measured := map[*path]Traffic{}
	for _, pt := range paths {
		if i := slices.Index(order, pt); i >= 0 {
			measured[pt] = all[i]
			out.add(at.metric, at.column, pt.label, all[i].PerSecond)
		}
	}
	return measured, nil
}

// setUp makes all paths. down removes them.
func setUp(ctx context.Context, paths []*path) (down func(), err error) {
	var downs []func()
	down = func() {
		for _, fn := range slices.Backward(downs) {
			fn()
		}
	}
	for _, pt := range paths {
		downs = append(downs, pt.remove)
		if err := pt.namespaces(ctx); err != nil {
			return down, err
		}
		stop, err := pt.setup(ctx, pt)
		if err != nil {
			return down, err
		}
		downs = append(downs, func() { _ = stop() })
	}
	return down, nil
}

// takeTurns measures all paths in one mode. It switches between the paths every 50 ms. The speed of a
// virtual machine changes all the time, and so all paths get the same changes.
func (p *plan) takeTurns(ctx context.Context, paths []*path, mode string) ([]Traffic, error) {
	const startTime = 200 * time.Millisecond // for the two processes of a path
	n := time.Duration(len(paths))
	first, all := time.Now().Add(n*startTime), make([]Traffic, len(paths))
	g, ctx := errgroup.WithContext(ctx)
	for i, pt := range paths {
		g.Go(func() (err error) {
			own := first.Add(time.Duration(i) * (turn + gap))
			all[i], err = p.trafficFrom(ctx, pt, cmp.Or(pt.client, pt.a()), pt.to, mode, p.length, "-first", fmt.Sprint(own.UnixNano()), "-every", (n * (turn + gap)).String())
			if err != nil {
				return fmt.Errorf("%s, %s: %w", pt.label, mode, err)
			}
			return nil
		})
	}
	return all, g.Wait()
}

// trafficFrom measures one path in one mode, from the namespace client to the address to. flags are for the client.
func (p *plan) trafficFrom(ctx context.Context, pt *path, client, to, mode string, length time.Duration, flags ...string) (Traffic, error) {
	var t Traffic
	on := func(namespace string) []string {
		// Without asyncpreemptoff, Go sends signals to its threads. They interrupt recv on sockets of a sockmap.
		under := []string{"env", "GODEBUG=asyncpreemptoff=1", "nsenter", "--net=/run/netns/" + namespace, "taskset", "-c", "0"}
		if pt.cgroup != "" && namespace != pt.other() {
			under = append([]string{"sh", "-ec", `echo $$ > "$0"/cgroup.procs; exec "$@"`, pt.cgroup}, under...)
		}
		return under
	}
	s, err := startSelfUnder(ctx, on(pt.b()), "traffic", "-serve", "-mode", mode, "-to", to)
	if err != nil {
		return t, err
	}
	defer s.kill()
	return t, runSelfUnder(ctx, on(client), &t, append([]string{"traffic", "-mode", mode, "-to", to, "-seconds", fmt.Sprint(length.Seconds())}, flags...)...)
}

// redirectPeer sets up the fastest possible BPF path over veth pairs: programs that only call bpf_redirect_peer.
func redirectPeer(ctx context.Context, pt *path) (down func() error, err error) {
	if err := pt.shell(ctx, routed); err != nil {
		return nil, err
	}
	var open []interface{ Close() error }
	down = func() error {
		var errs []error
		for _, c := range open {
			errs = append(errs, c.Close())
		}
		return errors.Join(errs...)
	}
	err = inNamespace(pt.node(), func() error {
		a, err := netlink.LinkByName("va")
		if err != nil {
			return err
		}
		b, err := netlink.LinkByName("vb")
		if err != nil {
			return err
		}
		for _, way := range [][2]int{{a.Attrs().Index, b.Attrs().Index}, {b.Attrs().Index, a.Attrs().Index}} {
			prog, err := ebpf.NewProgram(&ebpf.ProgramSpec{
				Type: ebpf.SchedCLS, License: "Dual BSD/GPL",
				Instructions: asm.Instructions{asm.Mov.Imm(asm.R1, int32(way[1])), asm.Mov.Imm(asm.R2, 0), asm.FnRedirectPeer.Call(), asm.Return()},
			})
			if err != nil {
				return err
			}
			open = append(open, prog)
			l, err := link.AttachTCX(link.TCXOptions{Interface: way[0], Program: prog, Attach: ebpf.AttachTCXIngress})
			if err != nil {
				return err
			}
			open = append(open, l)
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("redirect_peer: %w", err), down())
	}
	// redirect_peer does not change MAC addresses. So each end gets a neighbour entry with the other end's MAC.
	return down, pt.shell(ctx, `
a=$(ip netns exec $A cat /sys/class/net/eth0/address); b=$(ip netns exec $B cat /sys/class/net/eth0/address)
ip -n $A neigh replace 169.254.1.1 lladdr $b dev eth0 nud permanent
ip -n $B neigh replace 169.254.1.1 lladdr $a dev eth0 nud permanent`)
}

// inNamespace calls fn in a thread of its own in a named network namespace.
func inNamespace(name string, fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		ns, err := netns.GetFromName(name)
		if err != nil {
			done <- err
			return
		}
		defer ns.Close()
		if err := netns.Set(ns); err != nil {
			done <- err
			return
		}
		done <- fn()
	}()
	return <-done
}

// benchPolicy selects both ends for ingress and egress, and allows their traffic.
const benchPolicy = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: both-ends, namespace: default}
spec:
  endpointSelector: {matchLabels: {app: bench}}
  ingress: [{fromEndpoints: [{matchLabels: {app: bench}}]}]
  egress: [{toEndpoints: [{matchLabels: {app: bench}}]}]
`

// varvePath returns a set-up function that starts an agent with these flags and adds two endpoints.
func (p *plan) varvePath(flags ...string) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (func() error, error) { return p.startVarvePath(ctx, pt, flags) }
}

func (p *plan) startVarvePath(ctx context.Context, pt *path, flags []string) (func() error, error) {
	dir := filepath.Join(p.dir, pt.name)
	a, err := p.startAgent(ctx, dir, pt.node(), flags...)
	if err != nil {
		return nil, err
	}
	pt.agent = a.pid()
	down := func() error { return errors.Join(a.stop(), unmount(filepath.Join(dir, "bpf"))) }
	err = func() error {
		c, err := api.New(a.socket)
		if err != nil {
			return err
		}
		defer c.Close()
		for name, namespace := range map[string]string{"a": pt.a(), "b": pt.b()} {
			r, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
				Name: name, Labels: map[string]string{"app": "bench"}, Netns: "/run/netns/" + namespace,
			}))
			if err != nil {
				return err
			}
			if name == "b" {
				pt.to = r.Msg.Endpoint.Ipv4
			}
		}
		_, err = c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: benchPolicy}))
		return err
	}()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("varve: %w", err), down())
	}
	return down, nil
}

// unmount the agent's own bpffs, if it mounted one.
func unmount(dir string) error {
	if err := unix.Unmount(dir, 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}
