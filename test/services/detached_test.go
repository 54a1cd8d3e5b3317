package services

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
)

// Another program takes the place of one of ours at the cgroup. The status fails until ours is attached again.
func TestStatusFindsDetachedSocketProgram(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.apply(
		`{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}`,
	)
	n.statusSays(true, "all clients reach them")

	const hook = ebpf.AttachCGroupInet4Connect
	other, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.CGroupSockAddr, AttachType: hook, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()},
	})
	n.Must(err)
	defer func() { _ = other.Close() }()
	cgroup, err := os.Open(n.cgroup.Path())
	n.Must(err)
	defer func() { _ = cgroup.Close() }()
	pins, err := filepath.Glob(filepath.Join(n.machine.Dir, "bpf", "*", "sockets", "connect4"))
	if err != nil || len(pins) != 1 {
		t.Fatalf("the pins are %q: %v", pins, err)
	}
	n.Eventually("the other program is attached", func(context.Context) error { // the agent may be faster
		ours, err := link.LoadPinnedLink(pins[0], nil)
		if err != nil {
			return err
		}
		if err := errors.Join(ours.Detach(), ours.Close()); err != nil {
			return err
		}
		// Without flags, a program tolerates no other one beside it.
		return link.RawAttachProgram(link.RawAttachProgramOptions{Target: int(cgroup.Fd()), Program: other, Attach: hook})
	})
	n.statusSays(false, "the programs at the socket cannot be attached")

	n.Must(link.RawDetachProgram(link.RawDetachProgramOptions{Target: int(cgroup.Fd()), Program: other, Attach: hook}))
	n.statusSays(true, "all clients reach them")
	ours, err := link.QueryPrograms(link.QueryOptions{Target: int(cgroup.Fd()), Attach: hook})
	if err != nil || len(ours.Programs) != 1 {
		t.Errorf("the cgroup has the programs %v: %v", ours, err)
	}
}

// Our programs are attached, but another one beside them refuses the connections. Only a probe can find that.
func TestStatusFindsDeadService(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.Must(os.WriteFile(filepath.Join(n.cgroup.Path(), "cgroup.procs"), fmt.Append(nil, n.machine.Agent.Cmd.Process.Pid), 0))
	n.apply(`{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}
---
{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
 "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["192.0.2.77"]}]}`)
	n.statusSays(true, "and so do probes")

	refuse, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect,
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()},
	})
	n.Must(err)
	defer func() { _ = refuse.Close() }()
	other, err := link.AttachCgroup(link.CgroupOptions{Path: n.cgroup.Path(), Attach: ebpf.AttachCGroupInet4Connect, Program: refuse})
	n.Must(err)
	defer func() { _ = other.Close() }()
	n.statusSays(false, "a connection to the service at 10.96.0.10:80 fails")
	n.Must(other.Close())
	n.statusSays(true, "and so do probes")
}

// statusSays waits until `varve status` succeeds or fails with a text.
func (n *node) statusSays(ok bool, want string) {
	n.Eventually("the status says "+want, func(context.Context) error {
		out, err := n.machine.Varve(n.Context(), "status", "-o", "wide")
		if said := fmt.Sprint(out, err); (err == nil) != ok || !strings.Contains(said, want) {
			time.Sleep(time.Second) // a command needs much processor time
			return errors.New(said)
		}
		return nil
	})
}
