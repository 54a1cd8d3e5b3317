//go:build linux

package demo

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/x/netns"
	"github.com/varve-net/varve/internal/x/timing"
)

func (t *story) replay(ctx context.Context) error {
	t.out.section("A crash: the agent is killed, its BPF maps are deleted, and a replay of the log rebuilds them")
	// The proxy reports an address to the log after it has answered.
	if _, err := t.openedByNames(ctx, 1); err != nil {
		return err
	}
	before, err := t.status(ctx, true)
	if err != nil {
		return err
	}
	if err := t.agent.kill(); err != nil {
		return err
	}
	netns.KillUsersOf(t.dir) // the DNS proxy would keep some maps
	deleted, err := t.deleteMaps(ctx)
	if err != nil {
		return err
	}
	t.check(deleted > 0, "SIGKILL for pid %d; its %d maps, with the digest %s, are gone from the kernel",
		before.Pid, deleted, short(before.KernelDigest))

	t.prompt("varve " + strings.Join(t.agentArgs(), " ") + " 2>>agent.log &")
	if _, err := t.startAgent(ctx); err != nil {
		return err
	}
	const verify = "varve status --verify -o wide"
	t.prompt(verify)
	// The exit code is also 1 if this machine lacks something that the demo does not need. So the digest decides.
	out, err := t.output(ctx, verify)
	if err != nil && !answeredNo(err) {
		return err
	}
	t.quote(excerpt(out, "Start ", "Kernel digest"))
	digest, err := extract(out, `Kernel digest +(\w+) same`)
	if err != nil {
		return err
	}
	t.check(digest == hex.EncodeToString(before.KernelDigest), "the new maps have the same digest as before the crash")
	if err := t.startWatch(ctx); err != nil {
		return err
	}
	return t.wantDatabaseFor(ctx, "backend")
}

// deleteMaps removes the pins and programs of a dead agent. It returns the number of its maps, once the kernel has freed all.
func (t *story) deleteMaps(ctx context.Context) (int, error) {
	root := filepath.Join(t.dir, "bpf")
	layout := filepath.Join(root, fmt.Sprint("v", abi.Layout))
	entries, err := os.ReadDir(filepath.Join(layout, "maps"))
	if err != nil {
		return 0, err
	}
	ids := map[string]uint32{}
	for _, e := range entries {
		ids[e.Name()], err = pins.MapID(root, e.Name())
		if err != nil {
			return 0, err
		}
	}
	if err := os.RemoveAll(layout); err != nil {
		return 0, err
	}
	if err := t.node.Do(func() error { return inNamespace(deleteClsact) }); err != nil {
		return 0, err
	}
	for name, id := range ids {
		if err := awaitFreed(ctx, ebpf.MapID(id)); err != nil {
			return 0, fmt.Errorf("map %s: %w", name, err)
		}
	}
	return len(ids), nil
}

// deleteClsact detaches the programs that have no pin. Before Linux 6.6, they are filters of a clsact qdisc.
func deleteClsact(h *netlink.Handle) error {
	qdiscs, err := h.QdiscList(nil)
	for _, q := range qdiscs {
		if q.Type() == "clsact" {
			err = errors.Join(err, h.QdiscDel(q))
		}
	}
	return err
}

func awaitFreed(ctx context.Context, id ebpf.MapID) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for {
		m, err := ebpf.NewMapFromID(id)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		m.Close()
		if !timing.Sleep(ctx, pollInterval) {
			return fmt.Errorf("still in use: %w", context.Cause(ctx))
		}
	}
}
