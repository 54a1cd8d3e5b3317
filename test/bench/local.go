package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// way is one way to connect two containers on one machine.
type way struct {
	label string
	*path
	service bool // connect to one of 1,000 services instead of the container's own address
	// For varve only: settings that are changed before this way is measured.
	open    bool // no policy
	sockets bool // data goes directly from socket to socket
}

// runLocal compares the ways of other plugins with varve's: with and without policy, by packets and from socket to
// socket. Both ends run on one CPU.
func runLocal(ctx context.Context, p *plan, out sink) error {
	return p.measureWays(ctx, p.localWays(), out)
}

// localWays returns the ways. flags are for varve's agent.
func (p *plan) localWays(flags ...string) []way {
	peers := map[string]*path{}
	for _, pt := range p.paths() {
		peers[pt.name] = pt
	}
	varve := &path{name: "varve", label: "varve", setup: p.varveLocal(flags...)}
	return slices.Concat([]way{
		{label: "veth pair", path: peers["veth"]},
		{label: "Unix socket", path: &path{name: "unix", label: "Unix socket", to: filepath.Join(p.dir, "unix"), setup: script("")}},
		{label: "sockmap alone", path: &path{name: "sockmap", label: "sockmap alone", to: addrB, setup: sockmapAlone}},
		{label: "bridge", path: peers["bridge"]},
		{label: likeIptables, path: peers["ipt"]},
		{label: "a service, imitated in iptables", path: peers["ipt"], service: true},
		{label: "a service, imitated in nftables", path: peers["nft"], service: true},
	}, varveWays("varve", varve), []way{
		{label: "varve, sockmap", path: varve, sockets: true},
		{label: "varve, sockmap, no policy", path: varve, sockets: true, open: true},
	})
}

func varveWays(label string, pt *path) []way {
	return []way{
		{label: label, path: pt},
		{label: label + ", no policy", path: pt, open: true},
		{label: label + ", a service", path: pt, service: true},
	}
}

var localModes = []struct{ mode, metric string }{{"rr", "TCP_RR, 1/s"}, {"crr", "TCP_CRR, 1/s"}, {"stream", "stream, Gbit/s"}}

// measureWays measures each way in each mode. Each gets a path of its own, so that all can take turns.
func (p *plan) measureWays(ctx context.Context, ways []way, out sink) error {
	if p.ways != nil {
		ways = slices.DeleteFunc(ways, func(w way) bool { return !p.ways.MatchString(w.label) })
	}
	if len(ways) == 0 {
		return fmt.Errorf("-ways: %q matches no way; localWays in test/bench/local.go lists them", p.ways)
	}
	for i, w := range ways {
		own := *w.path
		own.name, own.label = fmt.Sprint(w.name, i), w.label
		ways[i].path = &own
	}
	paths := pathsOf(ways)
	down, err := setUp(ctx, paths)
	defer down()
	if err != nil {
		return err
	}
	for _, w := range ways {
		if w.to, err = p.prepare(ctx, w); err != nil {
			return fmt.Errorf("%s: %w", w.label, err)
		}
	}
	for round, out := range p.eachRound(out) {
		for _, m := range localModes {
			measured, err := p.measureRound(ctx, paths, round, m.mode, cell{metric: m.metric, column: oneCPU}, out)
			if err != nil {
				return err
			}
			for _, pt := range paths {
				for i, us := range measured[pt].Microseconds {
					out.add(latencyMetric, latencies[i].name, pt.label, us)
				}
			}
		}
	}
	return p.checkAccelerated(ctx, ways)
}

const latencyMetric = "time of a transaction, us"

// pathsOf returns the paths of all ways, without duplicates.
func pathsOf(ways []way) (all []*path) {
	seen := map[*path]bool{}
	for _, w := range ways {
		if !seen[w.path] {
			seen[w.path] = true
			all = append(all, w.path)
		}
	}
	return all
}

// prepare gives the path the settings of a way, and returns the address for its client.
func (p *plan) prepare(ctx context.Context, w way) (to string, err error) {
	if w.agent != 0 {
		err = p.choose(ctx, w)
	}
	if w.service {
		return serviceIP(middle(services)), err
	}
	return w.to, err
}

func (p *plan) measureWay(ctx context.Context, w way, mode string) (t Traffic, err error) {
	to, err := p.prepare(ctx, w)
	if err == nil {
		t, err = p.trafficFrom(ctx, w.path, w.a(), to, mode, p.length)
	}
	if err != nil {
		return t, fmt.Errorf("%s, %s: %w", w.label, mode, err)
	}
	return t, nil
}

// choose changes the agent's settings to those of a way.
func (p *plan) choose(ctx context.Context, w way) error {
	if w.chosen == w.label {
		return nil
	}
	w.chosen = w.label
	c, err := api.New(filepath.Join(p.dir, w.name, "s"))
	if err != nil {
		return err
	}
	defer c.Close()
	policy, sockOps := benchPolicy, varvev1.SockOps_SOCK_OPS_DISABLED
	if w.open {
		policy = openPolicy
	}
	if w.sockets { // always, because varve would exclude this load generator: it is written in Go and its sockets block
		sockOps = varvev1.SockOps_SOCK_OPS_ALWAYS
	}
	for _, name := range []string{"a", "b"} {
		if _, err := c.Endpoints.Configure(ctx, connect.NewRequest(&varvev1.ConfigureEndpointRequest{Namespace: "default", Name: name, SockOps: &sockOps})); err != nil {
			return err
		}
	}
	if _, err = c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: policy})); err != nil { // returns when policy and settings are in force
		return err
	}
	return settle(ctx, []int{w.agent}) // it may still load or remove programs
}

// openPolicy replaces benchPolicy, and selects neither end.
const openPolicy = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: both-ends, namespace: default}
spec: {endpointSelector: {matchLabels: {app: nobody}}, ingress: [{}]}
`

// varveLocal is varvePath with services, on a node with a connection to the outside. Both ends are in a cgroup of their
// own, so that the agent's programs for sockets affect no other process.
func (p *plan) varveLocal(flags ...string) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (_ func() error, err error) {
		cgroup, err := testns.NewCgroup()
		if err != nil {
			return nil, err
		}
		pt.cgroup = cgroup.Path()
		if err := pt.shell(ctx, betweenNodes+"ip -n $N route add default via 192.0.2.2"); err != nil {
			return nil, errors.Join(err, cgroup.Close())
		}
		stop, err := p.startVarvePath(ctx, pt, append([]string{"--cgroup-root", pt.cgroup}, flags...))
		if err != nil {
			return nil, errors.Join(err, cgroup.Close())
		}
		down := func() error { return errors.Join(stop(), cgroup.Close()) }
		c, err := api.New(filepath.Join(p.dir, pt.name, "s"))
		if err != nil {
			return nil, errors.Join(err, down())
		}
		defer c.Close()
		if _, err := c.Services.Apply(ctx, connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest(1, services, pt.to)})); err != nil {
			return nil, errors.Join(fmt.Errorf("varve: services: %w", err), down())
		}
		return down, nil
	}
}

// checkAccelerated returns an error if no data went from socket to socket in the ways that should do so.
func (p *plan) checkAccelerated(ctx context.Context, ways []way) error {
	for _, w := range ways {
		if !w.sockets {
			continue
		}
		if err := p.choose(ctx, w); err != nil { // the agent reports it only while the setting is on
			return err
		}
		s, err := (&agent{socket: filepath.Join(p.dir, w.name, "s")}).status(ctx, false)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(s.Checks, func(c *varvev1.Check) bool { return c.Name == "sockops" })
		if said := s.Checks[i].Message; !strings.Contains(said, "from socket to socket: ") || strings.Contains(said, "from socket to socket: 0 B") {
			return fmt.Errorf("%s: no message went from socket to socket: %s", w.label, said)
		}
	}
	return nil
}
