package dataplane

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/x/version"
)

// prepareRestart warns if the running programs keep their connections in maps that this version cannot read (ADR 124).
// The new programs then start without connections, and policy evaluates each flow again. They keep the tables, because
// programs on empty tables would pass denied packets. It must come before the programs are loaded.
func (d *Dataplane) prepareRestart() error {
	dir := d.config.PinDir
	found, err := pins.Superseded(dir)
	if err != nil || len(found) == 0 {
		return err
	}
	d.node.Log.Warn("the running BPF programs are from a release that is more than one step away, so the datapath restarts: "+
		"open connections may be reset, and policies stay enforced; an upgrade through the last release keeps the connections",
		"maps", found, "bpf_root", dir, "last_release", version.LastRelease())

	// After a rollback, the maps of this version are still pinned, and their rows are stale. But after an interrupted
	// start, some programs already use them.
	used, err := pins.MapsInUse(dir, pins.OfMap("ct4"))
	if err != nil || used[pins.OfMap("ct4")] {
		return err
	}
	for _, name := range []string{"ct4", "ct6", "nat", "overflow", "overflow_use"} {
		err := os.Remove(pins.MapPath(dir, pins.OfMap(name)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("stale map %s: %w", name, err)
		}
	}
	return nil
}
