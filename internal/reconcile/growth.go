//go:build linux

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/x/gctune"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

const (
	// growSpread is the longest random delay before a nearly full map grows. All nodes reach that point at the same
	// revision, and the voters should not pause together.
	growSpread = time.Minute
	// memoryPerRow limits a map to one row for this many bytes of the machine's memory. A row takes
	// some 100 bytes, so no map takes more than a fortieth.
	memoryPerRow = 4096
	// limitPerRow limits the computed tables to one row for this many bytes of the agent's memory limit.
	limitPerRow = 1024
	// minComputedRows is how many rows are computed even for smaller maps. Then the lockdown can say what they lack.
	minComputedRows = 1 << 18
)

// Growth has new sizes of maps by name. As an error, it ends the parts of the agent, which then start
// again with larger maps. Traffic goes on meanwhile.
type Growth map[string]uint32

func (g Growth) Error() string { return fmt.Sprint("maps must grow: ", map[string]uint32(g)) }

// growthFor doubles maps until their rows fill at most three quarters, but not beyond most. Maps in
// configured keep their size.
func growthFor(need projections.Need, capacity map[string]int, configured map[string]uint32, most int) Growth {
	g := Growth{}
	for name, has := range capacity {
		size := has
		for 4*need[name] > 3*size && 2*size <= most {
			size *= 2
		}
		if size > has && configured[name] == 0 {
			g[name] = uint32(size)
		}
	}
	return g
}

// GrowthForState returns the maps that a state would overflow at once, by an estimate that needs no tables.
func GrowthForState(view fsm.View, capacity map[string]int, configured map[string]uint32) Growth {
	need := projections.Need{}
	for _, table := range fsm.Tables() {
		for _, name := range mapsOfTables[table.Name] {
			if rows := table.Len(view); rows > capacity[name] {
				need[name] = rows
			}
		}
	}
	return growthFor(need, capacity, configured, maxMapRows())
}

// mapsOfTables has the maps that have about one row for each row of a table of the state.
var mapsOfTables = map[string][]string{"backends": {"backends", "slots"}}

// maxMapRows returns the size beyond which no map grows on this machine.
func maxMapRows() int {
	ram, _ := memory()
	return int(ram / memoryPerRow)
}

// memory returns the machine's RAM and the agent's limit, as they were at the first call.
var memory = sync.OnceValues(gctune.Memory)

// MaxRows returns the most rows of the maps policy and classes that this agent computes, also for the past.
func MaxRows(configured map[string]uint32) int {
	_, limit := memory()
	byMemory := min(maxMapRows(), int(limit/limitPerRow))
	return max(byMemory, minComputedRows, int(configured[projections.PolicyMap.Name()]), int(configured[projections.ClassMap.Name()]))
}

// Grower is the part that decides when the maps grow.
type Grower struct {
	Loop *Loop
	// Capacities returns the sizes that the maps have. Configured has those from the settings.
	Capacities func() map[string]int
	Configured map[string]uint32
	// ProxyFollows returns an error if a proxy runs that would keep the old maps.
	ProxyFollows func(context.Context) error
	// HandOver lets another voter become the leader.
	HandOver func()

	heldBack atomic.Pointer[error]            // why the maps must not grow now; nil: there is no reason
	wanted   atomic.Pointer[projections.Need] // by a change that waits for larger maps
}

var _ component.Checker = (*Grower)(nil)

// Needed returns the maps that are too small for the tables in force, for those that did not fit, or for a change that waits.
func (g *Grower) Needed() Growth {
	need := projections.Need{}
	if tables := g.Loop.Current(); tables != nil {
		need = tables.Need()
	}
	if full, ok := errors.AsType[*datapath.FullError](g.Loop.Err()); ok {
		need[full.Map] = full.Need
	}
	for name, rows := range *cmp.Or(g.wanted.Load(), new(projections.Need)) {
		need[name] = max(need[name], rows)
	}
	return growthFor(need, g.Capacities(), g.Configured, maxMapRows())
}

// Grows is for [Room.Grows].
func (g *Grower) Grows(full *datapath.FullError) bool {
	return g.heldBack.Load() == nil && len(growthFor(projections.Need{full.Map: full.Need}, g.Capacities(), g.Configured, maxMapRows())) > 0
}

// MaxRows is for [Room.MaxRows]. It is pointless to compute more rows than the maps can ever hold.
func (g *Grower) MaxRows() int {
	sizes := largestSizes(g.Capacities(), g.Configured, maxMapRows())
	largest := max(sizes[projections.PolicyMap.Name()], sizes[projections.ClassMap.Name()], minComputedRows)
	return min(largest, MaxRows(g.Configured))
}

// Checker returns the check of what fits into the maps.
func (g *Grower) Checker() *fit.Checker {
	return &fit.Checker{Node: g.Loop.node, Tables: g.Loop.Current, Room: g.room, Grow: func(n projections.Need) { g.wanted.Store(&n) }}
}

func (g *Grower) room() fit.Room {
	r := fit.Room{Sizes: g.Capacities(), MaxRows: g.MaxRows()}
	r.Largest = r.Sizes
	if g.heldBack.Load() == nil {
		r.Largest = largestSizes(r.Sizes, g.Configured, maxMapRows())
	}
	return r
}

// largestSizes returns the size of each map after it has grown as far as it can.
func largestSizes(capacity map[string]int, configured map[string]uint32, most int) map[string]int {
	sizes := maps.Clone(capacity)
	for name, size := range sizes {
		for configured[name] == 0 && size > 0 && 2*size <= most {
			size *= 2
		}
		sizes[name] = size
	}
	return sizes
}

// Run watches the maps. When one is nearly full, it waits for a random time, and then returns the new
// sizes as an error. If a map is full, or a change waits for it, it does not wait.
// In all cases the proxy must be able to follow.
func (g *Grower) Run(ctx context.Context) error {
	wait := rand.N(growSpread)
	for range timing.Ticks(ctx, component.Retry) {
		larger := g.Needed()
		if len(larger) == 0 {
			g.heldBack.Store(nil)
			continue
		}
		if err := g.ProxyFollows(ctx); err != nil {
			g.heldBack.Store(new(fmt.Errorf("%s must grow, but %w", strings.Join(slices.Sorted(maps.Keys(larger)), ", "), err)))
			continue
		}
		g.heldBack.Store(nil)
		wait -= component.Retry
		if wait < 0 || g.wanted.Load() != nil || errors.Is(g.Loop.Err(), datapath.ErrMapFull) {
			g.HandOver()
			return larger
		}
	}
	return nil
}

// Checks implements [component.Checker].
func (g *Grower) Checks() []component.Check { return []component.Check{{Name: "growth", Run: g.check}} }

// check fails while maps cannot grow because of the running proxy.
func (g *Grower) check(context.Context) (string, error) {
	if err := g.heldBack.Load(); err != nil {
		return "", *err
	}
	return "no map waits for the proxy", nil
}
