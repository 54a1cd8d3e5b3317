// Package kernel has what the parts of the dataplane share: the node's namespace, its programs, their pins, and the
// marks by which an agent recognises its interfaces.
package kernel

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/offload"
)

// Node is the node's network namespace with the programs and maps that are loaded for it.
type Node struct {
	*netspace.Namespace
	Objs  *bpf.Objects
	Guard *bpf.Guard // nil until the programs have taken over
	Owner Owner
	Log   *slog.Logger
	// CopyConnections gives the programs the connections that are only in maps of another size.
	CopyConnections func(context.Context) error

	PinDir string
	// HostRecord is the path of the file with the changes of the host; empty: no file is written.
	HostRecord string
	// Disk runs the writes to HostRecord and beside it.
	Disk offload.Queue

	// Pins must be held to create, list or remove pinned links. A listing fails if one of
	// them disappears meanwhile.
	Pins sync.Mutex
	// Held keeps the pinned objects open, so that they can be pinned again. Pins guards it and the next fields.
	Held   pins.Holder
	place  pins.Place
	saved  pins.IDs    // the last ids that were sent to the file
	failed atomic.Bool // the last write has failed
}

// WithPins runs fn in the node's network namespace, and holds n.Pins meanwhile.
func (n *Node) WithPins(fn func() error) error {
	n.Pins.Lock()
	defer n.Pins.Unlock()
	return n.Do(fn)
}

// Replace runs attach, which may replace programs with other maps. Their connections go on.
func (n *Node) Replace(attach func() error) error {
	if err := n.CopyConnections(context.Background()); err != nil {
		return err
	}
	if err := attach(); err != nil {
		return err
	}
	return n.CopyConnections(context.Background())
}

// Attached returns the interfaces that have the programs for containers.
func (n *Node) Attached() (ifindexes []int, err error) {
	err = n.Do(func() (err error) {
		ifindexes, err = n.Objs.Attached()
		return err
	})
	return ifindexes, err
}

// PruneLinks unpins the links of removed interfaces. It must run in the node's network namespace.
func (n *Node) PruneLinks() error {
	_, err := n.Objs.PruneLinks()
	return err
}

// ReleaseDeadLinks unpins and closes the links of removed interfaces.
func (n *Node) ReleaseDeadLinks() error {
	return n.WithPins(func() error { return errors.Join(n.PruneLinks(), n.NotePins()) })
}

// PinRecord returns the path of the file with the ids of the pinned objects; empty: there is none.
func PinRecord(hostRecord string) string {
	if hostRecord == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(hostRecord), "pins.json")
}

// RestorePins pins the objects of an earlier run that have lost their pins and are still in use. Load creates the others.
func (n *Node) RestorePins() error {
	path := PinRecord(n.HostRecord)
	n.Held.PinDir = filepath.Clean(n.PinDir)
	if path == "" {
		return nil
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	n.place = pins.Place{Boot: strings.TrimSpace(string(boot)), PinDir: n.Held.PinDir}
	if err := n.Do(func() (err error) {
		n.place.Netns, err = bpf.NetnsCookie()
		return err
	}); err != nil {
		return err
	}
	ids, err := pins.Read(path, n.place)
	restored, failed := ids.Restore(n.Held.PinDir)
	if err := errors.Join(err, failed); err != nil {
		n.Log.Warn("if pins were lost, their maps are created again, and open connections may break", "error", err)
	}
	if len(restored) > 0 {
		n.Log.Warn("pins were lost; the maps and links that are still in use are pinned again", "pins", len(restored), "first", restored[0])
	}
	return nil
}

// NotePins holds all pinned objects, and saves their ids for the next agent. The caller must hold n.Pins.
func (n *Node) NotePins() error {
	path := PinRecord(n.HostRecord)
	ids, err := n.Held.Update()
	if err != nil || path == "" || n.Disk.Stalled() {
		return err
	}
	if maps.Equal(ids, n.saved) && !n.failed.Load() {
		return nil
	}
	n.saved = ids
	n.Disk.Do(0, func() {
		err := pins.Write(path, n.place, ids)
		if !n.failed.Swap(err != nil) && err != nil {
			n.Log.Warn("the ids of the pins could not be saved; it is tried again", "error", err)
		}
	})
	return nil
}

// SweepPasses is the number of checks for drift over which costly comparisons are spread.
const SweepPasses = 5

// Leftover is an object that an agent has left on its machine.
type Leftover struct {
	Kind string // "interface", "pins", "sysctl"
	Name string
	What string // what Remove does
	// Remove removes it; nil: it stays, and What says why.
	Remove func() error
}
