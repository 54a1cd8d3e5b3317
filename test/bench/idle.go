package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var idleSection = section{
	name: "idle", run: runIdle,
	figures: []figure{
		{"memory with BPF maps, MiB", cell{idleMemory, "", ownRow}},
		{"its processes alone, MiB", cell{idleProcesses, "", ownRow}},
		{"processor time, % of a core", cell{idleCPU, "", ownRow}},
	},
}

// Metrics of the section idle.
const (
	idleMemory    = "memory with BPF maps, MiB"
	idleProcesses = "memory of the processes, MiB"
	idleCPU       = "processor time, % of a core"
)

// idleLengths is the length of a round, in measurements of the plan. A round should have each periodic check often.
const idleLengths = 20

// idleNode is an agent with its proxy and two pods.
type idleNode struct {
	*path
	work  *testns.Cgroup
	agent *agent
	dir   string
}

// runIdle measures a node that has nothing to do.
func runIdle(ctx context.Context, p *plan, out sink) (err error) {
	n := &idleNode{path: &path{name: "idle", label: ownRow}}
	defer func() { err = errors.Join(err, n.close()) }()
	if err := n.open(ctx, p); err != nil {
		return err
	}
	for _, out := range p.eachRound(out) {
		began := time.Now()
		before, err := cgroupTime(n.work.Path())
		if err == nil {
			err = sleep(ctx, idleLengths*p.length)
		}
		if err == nil {
			err = n.report(out, began, before)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *idleNode) open(ctx context.Context, p *plan) (err error) {
	n.work, err = testns.NewCgroup()
	if err != nil {
		return err
	}
	n.dir = filepath.Join(p.dir, n.name)
	if err := n.namespaces(ctx); err != nil {
		return err
	}
	if err := n.shell(ctx, `ip -n $N link add eth0 type veth peer name eth0 netns $M; ip -n $M link set eth0 up
ip -n $N addr add 192.0.2.1/24 dev eth0; ip -n $N link set eth0 up; ip -n $N route add default via 192.0.2.2`); err != nil {
		return err
	}
	if err := n.work.Do(func() (err error) {
		n.agent, err = p.startAgent(ctx, n.dir, n.node(), "--dns-proxy", "child", "--cgroup-root", n.work.Path())
		return err
	}); err != nil {
		return err
	}
	c, err := api.New(n.agent.socket)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, namespace := range []string{n.a(), n.b()} {
		_, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{Name: namespace, Netns: "/run/netns/" + namespace}))
		if err != nil {
			return err
		}
	}
	return awaitProxy(ctx, n.work.Path())
}

// report adds the figures of a round. before is the node's processor time when it began.
func (n *idleNode) report(out sink, began time.Time, before time.Duration) error {
	const column = "two pods"
	after, err := cgroupTime(n.work.Path())
	if err != nil {
		return err
	}
	out.add(idleCPU, column, n.label, 100*(after-before).Seconds()/time.Since(began).Seconds())
	processes, err := processesOf(n.work.Path())
	if err != nil {
		return err
	}
	maps, err := mapsMiB(n.work.Path())
	if err != nil {
		return err
	}
	if len(processes) < 2 || maps == 0 {
		return errors.Join(fmt.Errorf("the node has %d processes and %.0f MiB of maps; want an agent, its proxy and their maps",
			len(processes), maps), lastLines(n.agent.logs))
	}
	own := proportionalMiB(processes)
	out.add(idleProcesses, column, n.label, own)
	out.add(idleMemory, column, n.label, own+maps)
	return nil
}

func (n *idleNode) close() (err error) {
	if n.agent != nil {
		n.agent.kill()
	}
	if n.work != nil {
		err = closeCgroup(n.work)
		_ = unmount(filepath.Join(n.dir, "bpf")) // the agent may not have mounted it
	}
	n.remove()
	return err
}
