package dataplane

import (
	"context"
	"fmt"
)

// migrate replaces programs with another layout, which an older or newer version has left.
// It must follow the first Sync, because the new programs need all rows. If it fails, the
// old programs continue, and the next Sync tries again.
func (d *Dataplane) migrate(ctx context.Context) error {
	if !d.objs.Migrating() {
		return nil
	}
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	return d.node.Do(func() error {
		taken, err := d.objs.Migrate(ctx)
		if err != nil {
			return fmt.Errorf("upgrade of the datapath: %w", err)
		}
		for _, ifindex := range taken {
			if err := d.node.Guard.Attach(ifindex); err != nil {
				return fmt.Errorf("upgrade of the datapath: %w", err)
			}
		}
		d.node.Log.Info("datapath upgraded", "interfaces", len(taken))
		return nil
	})
}
