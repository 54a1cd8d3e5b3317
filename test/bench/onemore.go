package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/gencluster"
)

// Metrics of the section one-more.
const oneMoreCPU, oneMoreTime = "processor time, ms", "until it is in force, ms"

var oneMoreSection = section{
	name: "one-more", run: runOneMore,
	figures: []figure{{oneMoreTime, cell{oneMoreTime, "", ownRow}}, {oneMoreCPU, cell{oneMoreCPU, "", ownRow}}},
}

// crowded is an agent with two pods, which all its policies select.
type crowded struct {
	*agent
	path     *path
	client   *api.Client
	policies int
}

// runOneMore adds policies one at a time to a pod that has thousands, through the API of a running agent.
func runOneMore(ctx context.Context, p *plan, out sink) (err error) {
	n, many := &crowded{path: &path{name: "more", label: ownRow}}, p.size(10_000, 100)
	dir := filepath.Join(p.dir, n.path.name)
	defer func() { err = errors.Join(err, n.close(dir)) }()
	if err := n.start(ctx, p, dir, many); err != nil {
		return err
	}
	for _, out := range p.eachRound(out) {
		if err := n.measure(ctx, fmt.Sprint(many, " policies"), out); err != nil {
			return err
		}
	}
	return nil
}

func (n *crowded) start(ctx context.Context, p *plan, dir string, policies int) (err error) {
	if err := n.path.namespaces(ctx); err != nil {
		return err
	}
	n.agent, err = p.startAgent(ctx, dir, n.path.node())
	if err != nil {
		return err
	}
	n.client, err = api.New(n.socket)
	if err != nil {
		return err
	}
	for _, ns := range []string{n.path.a(), n.path.b()} {
		pod := &varvev1.AddEndpointRequest{Namespace: "ns000", Name: ns, Netns: "/run/netns/" + ns, Labels: map[string]string{"tier": "api"}}
		if _, err := n.client.Endpoints.Add(ctx, connect.NewRequest(pod)); err != nil {
			return err
		}
	}
	for n.policies < policies && err == nil {
		err = n.add(ctx, min(1000, policies))
	}
	return err
}

// add applies some more policies in one call.
func (n *crowded) add(ctx context.Context, count int) error {
	manifest := gencluster.Dimensions()[0].Manifest(n.policies, n.policies+count)
	n.policies += count
	_, err := n.client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest, Source: "bench"}))
	return err
}

// measure adds some policies singly, so that the figures have their share of the garbage collector.
func (n *crowded) measure(ctx context.Context, column string, out sink) error {
	const calls = 10
	before, err := threadsTime(n.cmd.Process.Pid)
	began := time.Now()
	for i := 0; i < calls && err == nil; i++ {
		err = n.add(ctx, 1)
	}
	took := time.Since(began)
	if err != nil {
		return err
	}
	after, err := threadsTime(n.cmd.Process.Pid)
	if err != nil {
		return err
	}
	out.add(oneMoreTime, column, n.path.label, ms(took)/calls)
	out.add(oneMoreCPU, column, n.path.label, ms(after-before)/calls)
	s, err := n.status(ctx, true)
	if err != nil {
		return err
	}
	for _, t := range s.Tables {
		if t.Name == "policy" && t.Rows >= uint64(n.policies) && len(s.Differences) == 0 {
			return nil
		}
	}
	return fmt.Errorf("the kernel lacks rows of the %d policies: %v %v", n.policies, s.Tables, s.Differences)
}

func (n *crowded) close(dir string) (err error) {
	if n.client != nil {
		n.client.Close()
	}
	if n.agent != nil {
		err = errors.Join(n.stop(), unmount(filepath.Join(dir, "bpf")))
	}
	n.path.remove()
	return errors.Join(err, os.RemoveAll(dir))
}

// threadsTime returns the processor time of a process.
func threadsTime(pid int) (time.Duration, error) {
	var used unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|2), &used) // as clock_getcpuclockid(3)
	return time.Duration(used.Nano()), err
}
