package dataplane

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/iface"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/overlay"
	"github.com/varve-net/varve/dataplane/internal/xfrm"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// Leftover is an object that an agent has left on its machine.
type Leftover = kernel.Leftover

// Leftovers finds everything that the agent with config c has left, in the order in which
// it must be removed. It changes nothing. No agent can start before release is called. The
// error is ErrPinsBusy if one is running.
func Leftovers(ctx context.Context, c Config, hostPrefix string) (found []Leftover, release func() error, err error) {
	if c.GatewayMAC == [6]byte{} {
		c.GatewayMAC = DefaultGatewayMAC
	}
	node, err := netspace.Open(c.Netns)
	if err != nil {
		return nil, nil, err
	}
	release = node.Close
	if onBPFFS(c.PinDir) {
		lock, err := lockPins(c.PinDir)
		if err != nil {
			return nil, nil, errors.Join(err, node.Close())
		}
		release = func() error { return errors.Join(lock.Close(), node.Close()) }
	}
	rules := netfilter.Config{Table: TableOf(c.PinDir), Interfaces: hostPrefix}
	otherRules := func(family int) []netspace.IPRule { return append(overlay.Rules(family), iface.NodeSlaveRule) }
	record, err := hostnet.ReadRecord(c.HostRecord)
	if err == nil {
		rules.Transit, err = hostnet.LastingTransit(node, record)
	}
	for _, find := range []func() ([]Leftover, error){
		func() ([]Leftover, error) { return iface.Leftovers(ctx, node, kernel.OwnerOf(c.PinDir, c.GatewayMAC)) },
		func() ([]Leftover, error) { return xfrm.Leftovers(ctx, node) },
		func() ([]Leftover, error) { return overlay.LeftRoutes(ctx, node) },
		func() ([]Leftover, error) { return hostnet.LeftRoutes(ctx, node, record, otherRules) },
		func() ([]Leftover, error) { return leftGroups(ctx, node) },
		func() ([]Leftover, error) { return iface.LeftPorts(ctx, node) },
		func() ([]Leftover, error) { return hostnet.LeftSysctls(node, rules, record) },
		func() ([]Leftover, error) { return firewallLeftovers(node, rules) }, // after forwarding is off
		func() ([]Leftover, error) { return leftPins(ctx, node, c.PinDir, kernel.PinRecord(c.HostRecord)), nil },
	} {
		if err != nil {
			break
		}
		var more []Leftover
		more, err = find()
		found = append(found, more...)
	}
	if err != nil {
		return nil, nil, errors.Join(err, release())
	}
	return found, release, nil
}

func onBPFFS(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && int64(st.Type) == unix.BPF_FS_MAGIC //nolint:unconvert // 32 bits on other architectures
}

// leftPins finds the pins. record is the file with their ids, from which the next agent would pin them again.
func leftPins(ctx context.Context, node *netspace.Namespace, dir, record string) (found []Leftover) {
	if !onBPFFS(dir) {
		return nil
	}
	found = append(found, Leftover{Kind: "pins", Name: dir, What: "remove programs and maps", Remove: func() error {
		var proxied error
		// If another version left maps that this one cannot read, the proxy's connections
		// break here.
		if objs, err := bpf.OpenPinned(dir); err == nil {
			proxied = errors.Join(iface.ReleaseAll(ctx, node, objs), objs.Close())
		}
		if err := node.Do(func() error { return bpf.RemoveAll(dir) }); err != nil {
			return errors.Join(proxied, err)
		}
		owners, err := filepath.Glob(filepath.Join(dir, ownerPrefix+"*"))
		for _, o := range owners {
			err = errors.Join(err, os.Remove(o))
		}
		for _, path := range []string{filepath.Join(dir, headPin), record} {
			if gone := os.Remove(path); !errors.Is(gone, fs.ErrNotExist) {
				err = errors.Join(err, gone)
			}
		}
		return errors.Join(proxied, err)
	}})
	if hasOtherPins(dir) {
		return found
	}
	if isMount(dir) {
		return append(found, Leftover{Kind: "mount", Name: dir, What: "unmount", Remove: func() error { return bpf.UnmountBPFFS(dir) }})
	}
	return append(found, Leftover{Kind: "directory", Name: dir, What: "remove", Remove: func() error {
		if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}})
}

// hasOtherPins returns whether a folder of a bpffs has pins of other programs, or is the one that all programs share.
func hasOtherPins(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err != nil && !errors.Is(err, fs.ErrNotExist) || filepath.Clean(dir) == "/sys/fs/bpf" ||
		slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !ownPin.MatchString(e.Name()) })
}

// ownPin matches the names that varve makes in its folder for pins, and those that the kernel makes in a new bpffs.
var ownPin = regexp.MustCompile(`^(v\d+|` + ownerPrefix + `.*|` + headPin + `|(maps|progs)\.debug)$`)

// isMount reports whether a file system is mounted on dir.
func isMount(dir string) bool {
	at, err := os.Stat(dir)
	above, aerr := os.Stat(filepath.Dir(filepath.Clean(dir)))
	if err != nil || aerr != nil {
		return false
	}
	return at.Sys().(*syscall.Stat_t).Dev != above.Sys().(*syscall.Stat_t).Dev
}
