package dataplane

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/datapath"
)

// pinDrift repairs the folder of the pins, and all pins except those of containers' links. The caller must hold d.node.Pins.
func (d *Dataplane) pinDrift() (out []datapath.Drift, err error) {
	out, err = d.pinDirDrift()
	if err != nil {
		return out, err
	}
	for _, f := range d.node.Guard.RepairMapPins() {
		out = append(out, datapath.Drift{Kind: datapath.DriftPin, Object: f.Object, What: f.What, Err: f.Err})
	}
	restored, err := d.node.Held.Restore()
	for _, name := range restored {
		out = append(out, datapath.Drift{Kind: datapath.DriftPin, Object: "pin " + name, What: "it is gone"})
	}
	if err = errors.Join(err, d.node.NotePins()); err != nil {
		return out, err
	}
	return append(out, d.sockmap.Repair()...), nil
}

// pinDirDrift repairs the folder itself: the mount, the lock, the owner and the map head.
func (d *Dataplane) pinDirDrift() (out []datapath.Drift, err error) {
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
		out = append(out, datapath.Drift{Kind: datapath.DriftPin, Object: dir, What: "was removed, unmounted or hidden by another mount"})
	}
	lost := func(name string, repair func(path string) error) {
		path := filepath.Join(dir, name)
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			out = append(out, datapath.Drift{Kind: datapath.DriftPin, Object: "pin " + name, What: "it is gone", Err: repair(path)})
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
