package services

import (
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
	n.apply(`{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}`)
	n.statusSays(true, "all clients reach them")

	const hook = ebpf.AttachCGroupInet4Connect
	other, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.CGroupSockAddr, AttachType: hook, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	cgroup, err := os.Open(n.cgroup.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cgroup.Close() }()
	pins, err := filepath.Glob(filepath.Join(n.dir, "bpf", "*", "sockets", "connect4"))
	if err != nil || len(pins) != 1 {
		t.Fatalf("the pins are %q: %v", pins, err)
	}
	n.eventually("the other program is attached", func() error { // the agent may be faster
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

	if err := link.RawDetachProgram(link.RawDetachProgramOptions{Target: int(cgroup.Fd()), Program: other, Attach: hook}); err != nil {
		t.Fatal(err)
	}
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
	if err := os.WriteFile(filepath.Join(n.cgroup.Path(), "cgroup.procs"), fmt.Append(nil, n.agent.Cmd.Process.Pid), 0); err != nil {
		t.Fatal(err)
	}
	n.apply(`{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}
---
{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
 "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["192.0.2.77"]}]}`)
	n.statusSays(true, "and so do probes")

	refuse, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = refuse.Close() }()
	other, err := link.AttachCgroup(link.CgroupOptions{Path: n.cgroup.Path(), Attach: ebpf.AttachCGroupInet4Connect, Program: refuse})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	n.statusSays(false, "a connection to the service at 10.96.0.10:80 fails")
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	n.statusSays(true, "and so do probes")
}

// statusSays waits until `varve status` succeeds or fails with a text.
func (n *node) statusSays(ok bool, want string) {
	n.eventually("the status says "+want, func() error {
		out, err := n.varve("status")
		if said := fmt.Sprint(out, err); (err == nil) != ok || !strings.Contains(said, want) {
			time.Sleep(time.Second) // a command needs much processor time
			return errors.New(said)
		}
		return nil
	})
}
