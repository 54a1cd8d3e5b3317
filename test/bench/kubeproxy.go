package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testkube"
)

var kubeProxySection = section{
	name: "kubeproxy", run: runKubeProxy, reference: proxyNftables,
	comparisons: []comparison{
		{"TCP_CRR/s", cell{crrRate, "", "varve"}, proxyNftables, more},
		{"TCP_CRR/s", cell{crrRate, "", "varve"}, proxyIptables, more},
		{"a changed backend, ms", cell{changeTime, "", "varve"}, proxyIptables, less},
		{"the same; most of that peer's time is one `nft list sets`", cell{changeTime, "", "varve"}, proxyNftables, less},
		{"its processor time, ms; that listing included", cell{changeCPU, "", "varve"}, proxyNftables, less},
		{"highest memory with BPF maps, MiB", cell{highestMemory, "", "varve"}, proxyNftables, less},
		{"of the processes alone, MiB", cell{highestOfProcesses, "", "varve"}, proxyNftables, less},
	},
	figures: []figure{{"share of `nft list sets` in a change of kube-proxy with nftables, %", cell{listingShare, "", proxyNftables}}},
	tables:  []table{{metric: changeTime, title: changeTime}},
}

// Rows and metrics of the section kubeproxy.
const (
	proxyNftables = "kube-proxy, nftables"
	proxyIptables = "kube-proxy, iptables"
	apiAlone      = "API server alone"

	changeTime   = "a changed backend, ms"
	changeCPU    = "processor time for a change, ms"
	listingShare = "share of nft list sets, %"

	changeMemory       = "memory during a change, with BPF maps, MiB"
	highestMemory      = "highest memory since the start, with BPF maps, MiB"
	highestOfProcesses = "highest memory of the processes since the start, MiB"
)

// minSyncPeriod is kube-proxy's default: it delays a change that comes sooner after the one before.
const minSyncPeriod = time.Second

// runKubeProxy compares varve with the real kube-proxy. Each follows the same API server, on a node of its own.
func runKubeProxy(ctx context.Context, p *plan, out sink) error {
	program, err := testkube.Program("kube-proxy")
	if errors.Is(err, os.ErrNotExist) {
		out.leave("kube-proxy, which is missing; `make bench` installs it if there is micromamba")
		return nil
	} else if err != nil {
		return err
	}
	version, err := outputOf(ctx, program, "--version")
	if err != nil {
		return err
	}
	out.results.Machine.Versions["kube-proxy"] = strings.TrimPrefix(strings.TrimSpace(version), "Kubernetes v")
	k := newKubeAPI(filepath.Join(p.dir, "kube"))
	down, err := setUp(ctx, []*path{k.at})
	defer down()
	if err != nil {
		return err
	}
	for i, count := range []int{p.size(100, 10), p.size(10_000, 20)} {
		p.say("kubeproxy: creating %s", counted(count, "service"))
		if err := k.growTo(ctx, count); err != nil {
			return err
		}
		if err := p.compareProxies(ctx, k, 10*(i+1), out); err != nil {
			return fmt.Errorf("%s: %w", counted(count, "service"), err)
		}
		// The next agent would wait for these nodes to start its cluster.
		if err := k.send(ctx, http.MethodDelete, "/api/v1/nodes", ""); err != nil {
			return err
		}
	}
	return nil
}

// compareProxies measures all subjects with the services that the API server has. Every subject works on every change,
// so they start one after the other, and each is stopped after its changes. Then their traffic takes turns.
func (p *plan) compareProxies(ctx context.Context, k *kubeAPI, firstHost int, out sink) (err error) {
	column := counted(k.services, "service")
	var paths []*path
	for i, s := range []struct {
		name, label string
		start       func(context.Context, *kubeNode) error
	}{
		{"kvarve", "varve", p.startKubeVarve},
		{"knft", proxyNftables, startKubeProxy("nftables")},
		{"kipt", proxyIptables, startKubeProxy("iptables")},
	} {
		p.say("kubeproxy: %s", s.label)
		n := &kubeNode{
			path: &path{name: s.name, label: s.label, to: kubeServiceIP(middle(k.services))},
			api:  k,
			dir:  filepath.Join(p.dir, fmt.Sprint(s.name, k.services)),
		}
		defer func() { err = errors.Join(err, n.close()) }()
		// Both nodes of kube-proxy have the same backends, and a write that changes nothing gives the watch no event.
		if err := k.setBackend(ctx, middle(k.services), "10.200.255.1"); err != nil {
			return err
		}
		err := n.open(ctx, firstHost+i, s.start)
		if errors.Is(err, errKernelLacks) {
			out.leave(s.label + ": " + strings.Join(strings.Fields(err.Error()), " "))
			continue
		}
		if err == nil {
			err = n.clients.Do(func() error { return n.measureChanges(ctx, p.rounds, column, out) })
		}
		if err != nil {
			return errors.Join(fmt.Errorf("%s: %w", s.label, err), lastLines(n.logs))
		}
		if err := n.subject.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		paths = append(paths, n.path)
	}
	short := *p
	short.length /= 2
	for _, out := range p.eachRound(out) {
		for _, m := range []struct{ mode, metric string }{{"rr", rrRate}, {"crr", crrRate}} {
			all, err := short.takeTurns(ctx, paths, m.mode)
			if err != nil {
				return err
			}
			for i, pt := range paths {
				out.add(m.metric, column, pt.label, all[i].PerSecond)
			}
		}
	}
	return nil
}

// measureChanges moves the service from one backend to the other, once for each round. It ends at the backend in b.
func (n *kubeNode) measureChanges(ctx context.Context, rounds int, column string, out sink) error {
	for left := rounds; left >= 0; left-- {
		c, err := n.change(ctx, left%2)
		if err != nil {
			return err
		}
		start, err := n.endStart()
		if err != nil {
			return err
		}
		n.highestMiB = max(n.highestMiB, start.highestMiB, c.highestMiB)
		if left == rounds {
			// The first change includes the subject's start. Conntrack remembers the unanswered tries of that time, and would
			// send later connections from their ports the same way.
			if err := inNamespace(n.node(), func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) }); err != nil {
				return fmt.Errorf("flush conntrack: %w", err)
			}
			continue
		}
		if n.label == "varve" {
			out.add(changeTime, column, apiAlone, c.watched.Seconds()*1e3)
		}
		out.add(changeTime, column, n.label, c.reached.Seconds()*1e3)
		out.add(changeCPU, column, n.label, c.cpu.Seconds()*1e3)
		if n.label == proxyNftables {
			out.add(listingShare, column, n.label, min(100, 100*c.listing.Seconds()/c.reached.Seconds()))
		}
		maps, err := mapsMiB(n.work.Path())
		if err != nil {
			return err
		}
		if c.highestMiB == 0 || (n.label == "varve" && maps == 0) {
			return fmt.Errorf("found %.0f MiB in processes and %.0f MiB in BPF maps", c.highestMiB, maps)
		}
		out.add(changeMemory, column, n.label, c.highestMiB+maps)
		out.add(highestMemory, column, n.label, n.highestMiB+maps)
		out.add(highestOfProcesses, column, n.label, n.highestMiB)
	}
	return nil
}

// backendChange is what one change of an EndpointSlice has cost.
type backendChange struct {
	// watched is the time from the start of the write until a watch has the change, and reached until the new backend
	// has answered a packet.
	watched, reached time.Duration
	// listing is the part of reached in which `nft list sets` ran.
	listing time.Duration
	// cpu and highestMiB are the subject's, with its children, from the write to the end of the pause after the change.
	cpu        time.Duration
	highestMiB float64
}

// change gives the service another backend, and then pauses until the subject can take the next change at once.
func (n *kubeNode) change(ctx context.Context, backend int) (c backendChange, err error) {
	ctx, cancel := context.WithTimeout(ctx, kubeLimit)
	defer cancel()
	// Only the new backend listens, so the old one refuses each connection at once.
	var listener net.Listener
	if err := inNamespace(n.backendNamespace(backend), func() (err error) {
		listener, err = new(net.ListenConfig).Listen(ctx, "tcp4", fmt.Sprint(":", trafficPort))
		return err
	}); err != nil {
		return c, err
	}
	defer listener.Close()
	g, ctx := errgroup.WithContext(ctx)
	service := middle(n.api.services)
	next, stop, err := n.api.watch(ctx, service)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	before, err := cgroupTime(n.work.Path())
	if err != nil {
		return c, err
	}
	end := sample(ctx, n.work.Path())
	began := time.Now()
	g.Go(func() error { return n.api.setBackend(ctx, service, n.backends[backend]) })
	g.Go(func() error { err := next(); c.watched = time.Since(began); return err })
	g.Go(func() error {
		if err := inNamespace(n.a(), func() (err error) { c.reached, err = firstConnection(ctx, n.to, began); return err }); err != nil {
			return err
		}
		return errors.Join(awaitIdle(ctx, n.work.Path()), sleep(ctx, minSyncPeriod))
	})
	failed := g.Wait()
	seen, err := end()
	if err := errors.Join(failed, err); err != nil {
		return c, err
	}
	c.highestMiB, c.listing = seen.highestMiB, seen.listingBefore(began.Add(c.reached))
	after, err := cgroupTime(n.work.Path())
	c.cpu = after - before
	return c, err
}

// firstConnection connects to a service until that succeeds, and returns the time since began. The pause between two
// tries is 0.1 ms and a hundredth of the time so far, so that they leave the processors to the subject.
func firstConnection(ctx context.Context, service string, began time.Time) (time.Duration, error) {
	dialer := net.Dialer{Timeout: 200 * time.Millisecond} // nobody answers before the subject has the service
	for {
		conn, err := dialer.DialContext(ctx, "tcp4", fmt.Sprint(service, ":", trafficPort))
		took := time.Since(began)
		if err == nil {
			return took, conn.Close()
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("no packet has reached the new backend after %s: %w", took, err)
		}
		// Go's timers can be a millisecond late.
		pause := unix.NsecToTimespec((100*time.Microsecond + took/100).Nanoseconds())
		if err := unix.Nanosleep(&pause, nil); err != nil && !errors.Is(err, unix.EINTR) {
			return 0, err
		}
	}
}
