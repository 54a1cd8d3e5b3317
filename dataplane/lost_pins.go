package dataplane

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/model/pins"
)

// knownPins has what the agent needs to pin objects again. Dataplane.pins guards it.
type knownPins struct {
	pins.Holder
	place  pins.Place
	saved  pins.IDs    // the last ids that were sent to the file
	failed atomic.Bool // the last write has failed
}

// pinRecord returns the path of the file with the ids of the pinned objects; empty: there is none.
func pinRecord(c Config) string {
	if c.HostRecord == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(c.HostRecord), "pins.json")
}

// restorePins pins the objects of an earlier run that have lost their pins and are still in use. Load creates the others.
func (d *Dataplane) restorePins() error {
	k, path := &d.known, pinRecord(d.config)
	if k.PinDir = filepath.Clean(d.config.PinDir); path == "" {
		return nil
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	k.place = pins.Place{Boot: strings.TrimSpace(string(boot)), PinDir: k.PinDir}
	if err := d.node.do(func() (err error) {
		k.place.Netns, err = bpf.NetnsCookie()
		return err
	}); err != nil {
		return err
	}
	ids, err := pins.Read(path, k.place)
	restored, failed := ids.Restore(k.PinDir)
	if err := errors.Join(err, failed); err != nil {
		d.log.Warn("if pins were lost, their maps are created again, and open connections may break", "error", err)
	}
	if len(restored) > 0 {
		d.log.Warn("pins were lost; the maps and links that are still in use are pinned again", "pins", len(restored), "first", restored[0])
	}
	return nil
}

// notePins holds all pinned objects, and saves their ids for the next agent. The caller must hold d.pins.
func (d *Dataplane) notePins() error {
	k, path := &d.known, pinRecord(d.config)
	ids, err := k.Update()
	if err != nil || path == "" || d.recording.Stalled() || maps.Equal(ids, k.saved) && !k.failed.Load() {
		return err
	}
	k.saved = ids
	d.recording.Do(0, func() {
		err := pins.Write(path, k.place, ids)
		if !k.failed.Swap(err != nil) && err != nil {
			d.log.Warn("the ids of the pins could not be saved; it is tried again", "error", err)
		}
	})
	return nil
}

// releaseDeadLinks unpins and closes the links of removed interfaces.
func (d *Dataplane) releaseDeadLinks() error {
	d.pins.Lock()
	defer d.pins.Unlock()
	err := d.node.do(func() error {
		_, err := d.objs.PruneLinks()
		return err
	})
	return errors.Join(err, d.notePins())
}

// pinDrift repairs the folder of the pins, and all pins except those of containers' links. The caller must hold d.pins.
func (d *Dataplane) pinDrift() (out []Drift, err error) {
	if out, err = d.pinDirDrift(); err != nil {
		return out, err
	}
	for _, f := range d.guard.RepairMapPins() {
		out = append(out, Drift{Kind: DriftPin, Object: f.Object, What: f.What, Err: f.Err})
	}
	restored, err := d.known.Restore()
	for _, name := range restored {
		out = append(out, Drift{Kind: DriftPin, Object: "pin " + name, What: "it is gone"})
	}
	if err = errors.Join(err, d.notePins()); err != nil {
		return out, err
	}
	return append(out, d.sockOpsDrift()...), nil
}

// pinDirDrift repairs the folder itself: the mount, the lock, the owner and the map head.
func (d *Dataplane) pinDirDrift() (out []Drift, err error) {
	dir := d.config.PinDir
	locked, err := d.lock.Stat()
	if err != nil {
		return nil, fmt.Errorf("pins: %w", err)
	}
	if now, err := os.Stat(dir); err != nil || !os.SameFile(locked, now) {
		if _, err := bpf.MountBPFFS(dir); err != nil {
			return nil, err
		}
		lock, err := lockPins(dir)
		if err != nil {
			return nil, err
		}
		defer d.lock.Close()
		d.lock = lock
		out = append(out, Drift{Kind: DriftPin, Object: dir, What: "was removed, unmounted or hidden by another mount"})
	}
	lost := func(name string, repair func(path string) error) {
		path := filepath.Join(dir, name)
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			out = append(out, Drift{Kind: DriftPin, Object: "pin " + name, What: "it is gone", Err: repair(path)})
		}
	}
	if d.config.Owner != "" {
		lost(ownerPrefix+d.config.Owner, func(path string) error { return os.Mkdir(path, 0o700) })
	}
	lost(headPin, func(path string) error {
		head, err := d.head.Clone() // the library remembers where a map is pinned
		if err != nil {
			return err
		}
		return errors.Join(head.Pin(path), head.Close())
	})
	return out, nil
}
