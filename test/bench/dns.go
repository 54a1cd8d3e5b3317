package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/proxy"
)

var dnsSection = section{
	name: "dns", run: runDNS, reference: "CoreDNS",
	comparisons: []comparison{
		{"DNS, 100 outstanding: known names/s", cell{dnsRate, "", "varve, known names"}, "CoreDNS", more},
		{"new names/s", cell{dnsRate, "", "varve, new names"}, "CoreDNS", more},
		{"one new name at a time: median, µs", cell{dnsMedian, "1 outstanding", "varve, new names"}, "CoreDNS", less},
		{"one new name, beside a known one: median, µs", cell{dnsMedian, "1 outstanding", "varve, new names"}, "varve, known names", less},
	},
	plots: []table{{dnsRate, "DNS queries per second", "bench-dns.svg"}},
}

const (
	// While varve is measured, its node has dnsEndpoints endpoints, and its policies allow dnsPatterns patterns.
	dnsEndpoints = 100
	dnsPatterns  = 10000
	// dnsKnown is how many names are asked for again and again. By default a container may hold 16,384.
	dnsKnown = 10000
	// addrNode is where forwarders of the node listen.
	addrNode = "10.1.0.53"
)

// dnsOutstanding are the numbers of unanswered questions that the client keeps.
var dnsOutstanding = []int{1, 100}

const (
	dnsRate     = "queries/s"
	dnsMean     = "mean, us"
	dnsMedian   = "median, us"
	dnsP99      = "p99, us"
	dnsCPU      = "CPU of its processes, us a query"
	dnsCPUWhole = "CPU of the machine, us a query"
	dnsLost     = "lost"
)

// dnsSubject is a DNS forwarder, or none for comparison: a path from the client's namespace through the node's to the
// upstream server's, and the processes on the node.
type dnsSubject struct {
	*path
	processes []int
	kinds     []dnsKind
	unused    []string // namespaces of containers that have not asked yet; only varve has some
}

// dnsKind says which names the client asks for.
type dnsKind struct {
	label  string
	prefix string // of known names; new names get another prefix for each measurement
	known  bool
}

// runDNS measures a client that asks an upstream server in another namespace for names: directly, and through
// forwarders on the node between them.
func runDNS(ctx context.Context, p *plan, out sink) error {
	subjects := p.dnsSubjects()
	for _, s := range subjects {
		defer s.remove()
		if err := s.namespaces(ctx); err != nil {
			return err
		}
		down, err := s.setup(ctx, s.path)
		if err != nil {
			return fmt.Errorf("%s: %w", s.label, err)
		}
		defer down()
	}
	for round, out := range p.eachRound(out) {
		for _, n := range dnsOutstanding {
			for i := range subjects {
				s := subjects[(i+round)%len(subjects)]
				for _, kind := range s.kinds {
					if out.spares(cell{subject: kind.label}) {
						continue
					}
					if err := p.measureDNS(ctx, out, s, kind, n, round); err != nil {
						return fmt.Errorf("%s, %d outstanding: %w", kind.label, n, err)
					}
				}
			}
		}
	}
	return nil
}

func (p *plan) measureDNS(ctx context.Context, out sink, s *dnsSubject, kind dnsKind, outstanding, round int) error {
	under := []string{"nsenter", "--net=/run/netns/" + s.a()}
	args := []string{"dns-load", "-to", s.to, "-outstanding", strconv.Itoa(outstanding), "-seconds", fmt.Sprint(p.length.Seconds())}
	if kind.known {
		names := strconv.Itoa(p.size(dnsKnown, 500))
		args = append(args, "-prefix", kind.prefix, "-names", names)
		// Ask for each name once, since some may have expired since the last round.
		var l DNSLoad
		prime := []string{"dns-load", "-to", s.to, "-outstanding", "100", "-prefix", kind.prefix, "-names", names, "-once"}
		for tries := 0; tries == 0 || l.Lost > 0; tries++ { // a busy machine may give SERVFAIL
			if tries == 10 {
				return fmt.Errorf("%d of %s names are not known", l.Lost, names)
			}
			if err := runSelfUnder(ctx, under, &l, prime...); err != nil {
				return err
			}
		}
	} else {
		args = append(args, "-prefix", fmt.Sprintf("%c%d-%d-", newPrefix, round, outstanding))
		// A container may ask for only so many new names at once. So each measurement has its own, and is short.
		if len(s.unused) > 0 {
			under[1], s.unused = "--net=/run/netns/"+s.unused[0], s.unused[1:]
			args = append(args, "-seconds", fmt.Sprint(min(p.length.Seconds(), 0.4)))
		}
	}
	// Earlier measurements may have left work, mostly varve's journal. It must not be counted here.
	if err := settle(ctx, s.processes); err != nil {
		return err
	}
	before, err := cpuTimeOf(s.processes)
	if err != nil {
		return err
	}
	var l DNSLoad
	if err := runSelfUnder(ctx, under, &l, args...); err != nil {
		return err
	}
	after, err := cpuTimeOf(s.processes)
	if err != nil {
		return err
	}
	if l.Queries == 0 {
		return errors.New("nothing was answered")
	}
	// Work that the processes do later, such as writing the journal, counts for these queries, too.
	if err := settle(ctx, s.processes); err != nil {
		return err
	}
	settled, err := cpuTimeOf(s.processes)
	if err != nil {
		return err
	}
	column := fmt.Sprintf("%d outstanding", outstanding)
	out.add(dnsRate, column, kind.label, float64(l.Queries)/l.Seconds)
	out.add(dnsMean, column, kind.label, l.MeanMicros)
	out.add(dnsMedian, column, kind.label, l.MedianMicros)
	out.add(dnsP99, column, kind.label, l.P99Micros)
	if len(s.processes) > 0 {
		out.add(dnsCPU, column, kind.label, (settled.processes-before.processes).Seconds()*1e6/float64(l.All))
	}
	out.add(dnsCPUWhole, column, kind.label, (after.machine-before.machine).Seconds()*1e6/float64(l.All))
	out.add(dnsLost, column, kind.label, float64(l.Lost))
	return nil
}

// cpuTime is the CPU time used so far.
type cpuTime struct {
	processes time.Duration
	machine   time.Duration // by all processes and the kernel
}

// tick is the unit of times in /proc (USER_HZ).
const tick = 10 * time.Millisecond

func cpuTimeOf(processes []int) (t cpuTime, err error) {
	for _, pid := range processes {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return t, err
		}
		// The name in the second field may have spaces; user and system time are the 12th
		// and 13th field behind it.
		_, rest, _ := strings.Cut(string(b), ") ")
		f := strings.Fields(rest)
		if len(f) < 13 {
			return t, fmt.Errorf("process %d: %q", pid, b)
		}
		for _, field := range f[11:13] {
			n, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return t, fmt.Errorf("process %d: %w", pid, err)
			}
			t.processes += time.Duration(n) * tick
		}
	}
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return t, err
	}
	line, _, _ := strings.Cut(string(b), "\n")
	f := strings.Fields(line) // cpu user nice system idle iowait irq softirq ...
	if len(f) < 8 {
		return t, fmt.Errorf("/proc/stat: %q", line)
	}
	for i, field := range f[1:8] {
		if i == 3 || i == 4 {
			continue
		}
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return t, fmt.Errorf("/proc/stat: %w", err)
		}
		t.machine += time.Duration(n) * tick
	}
	return t, nil
}

// settle waits until the processes are nearly idle.
func settle(ctx context.Context, processes []int) error {
	const pause, little, limit = 200 * time.Millisecond, 20 * time.Millisecond, time.Minute
	for end := time.Now().Add(limit); time.Now().Before(end); {
		before, err := cpuTimeOf(processes)
		if err != nil {
			return err
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
		after, err := cpuTimeOf(processes)
		if err != nil {
			return err
		}
		if after.processes-before.processes <= little {
			return nil
		}
	}
	return fmt.Errorf("processes %d have been busy for %s", processes, limit)
}

// dnsPolicies returns policies that allow the endpoints to ask for all patterns, and to reach the addresses in the
// answers. There are several, because a list of names in a policy has at most 1,024 entries.
func dnsPolicies() (manifests []string) {
	const each = 1000
	for first := 0; first < dnsPatterns; first += each {
		var ask, reach strings.Builder
		for i := range each {
			fmt.Fprintf(&ask, "        - matchPattern: '*.%s'\n", dnsDomain(first+i))
			fmt.Fprintf(&reach, "    - matchPattern: '*.%s'\n", dnsDomain(first+i))
		}
		manifests = append(manifests, fmt.Sprintf(`
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: names-%d, namespace: default}
spec:
  endpointSelector: {matchLabels: {app: bench}}
  egress:
  - toEntities: [world]
    toPorts:
    - ports: [{port: "53", protocol: UDP}]
      rules:
        dns:
%s  - toFQDNs:
%s    toPorts: [{ports: [{port: "443", protocol: TCP}]}]
`, first, &ask, &reach))
	}
	return manifests
}

// startDNSAgent starts the upstream server and an agent with its DNS proxy, and adds the endpoints. The first endpoint
// is the client.
func (p *plan) startDNSAgent(ctx context.Context, s *dnsSubject) (down func() error, err error) {
	stopUpstream, err := startUpstream(ctx, s.path, routedPod+"pod $B vb "+addrB)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(p.dir, s.name)
	name := func(i int) string {
		if i == 0 {
			return s.a()
		}
		return fmt.Sprintf("%s-%d", s.a(), i)
	}
	others := func(ctx context.Context, script string) error {
		return s.shell(ctx, fmt.Sprintf("for i in $(seq %d); do n=$A-$i; %s; done", dnsEndpoints-1, script))
	}
	var a *agent
	proxy := proxy.NewLinkClient(filepath.Join(dir, "d"))
	down = func() error {
		errs := []error{stopUpstream()}
		if a != nil {
			errs = append(errs, a.stop())
		}
		// The proxy outlives its agent.
		if st, err := proxy.Status(context.WithoutCancel(ctx)); err == nil {
			errs = append(errs, syscall.Kill(st.PID, syscall.SIGTERM))
		}
		proxy.Close()
		_ = others(context.WithoutCancel(ctx), "ip netns del $n || true")
		return errors.Join(append(errs, unmount(filepath.Join(dir, "bpf")))...)
	}
	err = func() error {
		if err := others(ctx, "ip netns del $n 2>/dev/null || true; ip netns add $n"); err != nil {
			return err
		}
		if a, err = p.startAgent(ctx, dir, s.node(), "--dns-proxy", "child", "--dns-socket", filepath.Join(dir, "d"), "--node-ip", addrNode); err != nil {
			return err
		}
		c, err := api.New(a.socket)
		if err != nil {
			return err
		}
		defer c.Close()
		for _, m := range dnsPolicies() {
			if _, err := c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: m})); err != nil {
				return err
			}
		}
		for i := range dnsEndpoints {
			_, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
				Name: "client-" + strconv.Itoa(i), Labels: map[string]string{"app": "bench"}, Netns: "/run/netns/" + name(i),
			}))
			if err != nil {
				return err
			}
		}
		if err := a.awaitReady(ctx); err != nil {
			return err
		}
		st, err := proxy.Status(ctx)
		if err != nil {
			return err
		}
		s.processes = []int{a.pid(), st.PID}
		for i := 1; i < dnsEndpoints; i++ {
			s.unused = append(s.unused, name(i))
		}
		return nil
	}()
	if err != nil {
		return nil, errors.Join(err, down())
	}
	return down, nil
}
