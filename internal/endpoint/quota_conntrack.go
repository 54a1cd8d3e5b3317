//go:build linux

package endpoint

import (
	"context"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
)

// gcInterval is how often expired conntrack entries are removed. The programs ignore an entry as soon as it
// has expired.
const gcInterval = 30 * time.Second

// gcPressedInterval replaces gcInterval while a map has more than gcPressedRows, or is a quarter full. So closed
// connections take little memory, and a container that opens many stays within its share.
const gcPressedInterval = 5 * time.Second

const gcPressedRows = 1 << 15

// CollectConntrack returns the part that removes expired conntrack entries at regular intervals, which are shorter while
// there are many.
func CollectConntrack(dp *dataplane.Dataplane) component.Component {
	return component.Func(func(ctx context.Context) error { return collect(ctx, dp) })
}

func collect(ctx context.Context, dp *dataplane.Dataplane) error {
	var last time.Time // zero: the shares have not been counted yet
	for range timing.Ticks(ctx, gcPressedInterval) {
		if time.Since(last) >= gcInterval || slices.ContainsFunc(dp.MapUses(), func(m datapath.MapUse) bool {
			return m.Used > min(m.Room/4, gcPressedRows)
		}) {
			if _, err := dp.CollectFlows(ctx); err != nil && ctx.Err() == nil {
				return err
			}
			last = time.Now()
		}
	}
	return nil
}
