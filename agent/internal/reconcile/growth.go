package reconcile

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

const (
	// growSpread is the longest random delay before a nearly full map grows. All nodes reach that point at the same
	// revision, and the voters should not pause together.
	growSpread = time.Minute
	// memoryPerRow limits a map to one row for this many bytes of the machine's memory. A row takes
	// some 100 bytes, so no map takes more than a fortieth.
	memoryPerRow = 4096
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
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine) // fails only for a bad pointer
	return int(int64(machine.Totalram) * int64(machine.Unit) / memoryPerRow)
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

	heldBack atomic.Pointer[error] // why the maps must not grow now; nil: there is no reason
}

var _ part.Checker = (*Grower)(nil)

// Needed returns the maps that are too small for the tables in force, or for those that did not fit.
func (g *Grower) Needed() Growth {
	need := projections.Need{}
	if tables := g.Loop.Current(); tables != nil {
		need = tables.Need()
	}
	if full, ok := errors.AsType[*datapath.FullError](g.Loop.Err()); ok {
		need[full.Map] = full.Need
	}
	return growthFor(need, g.Capacities(), g.Configured, maxMapRows())
}

// Grows is for [Room.Grows].
func (g *Grower) Grows(full *datapath.FullError) bool {
	return g.heldBack.Load() == nil && len(growthFor(projections.Need{full.Map: full.Need}, g.Capacities(), g.Configured, maxMapRows())) > 0
}

// Fits returns an error if the maps cannot hold the tables in force and those with some more policies, even if they
// grow as far as they can.
func (g *Grower) Fits(view fsm.View, policies []*policy.Policy) error {
	tables := g.Loop.Current()
	if tables == nil {
		return nil
	}
	capacity, most := g.Capacities(), maxMapRows()
	return checkRoom(tables, view, policies, func(need projections.Need) error { return fitsGrown(need, capacity, g.Configured, most) })
}

// checkRoom checks the rows that policies need on this node, and on the other node where they select the most. Tables that
// cannot be computed are no reason to keep a policy out: the [Loop] reports that.
func checkRoom(tables *projections.Tables, view fsm.View, policies []*policy.Policy, check func(projections.Need) error) error {
	set, fits := view.PoliciesAfter(policies), func(need projections.Need) bool { return check(need) == nil }
	if tables.SurelyFit(view, set, fits) {
		return nil
	}
	if need, err := projections.Preflight(tables, view, set, fits); err == nil && !fits(need) {
		return check(need)
	}
	if other, need, err := projections.PreflightElsewhere(view, tables.Node, set, fits); err == nil && !fits(need) {
		return fmt.Errorf("node %s, if its maps can grow as large as those of %s: %w", other, tables.Node, check(need))
	}
	return nil
}

// fitsGrown returns a *datapath.FullError for each map that is too small after growthFor.
func fitsGrown(need projections.Need, capacity map[string]int, configured map[string]uint32, most int) error {
	larger := growthFor(need, capacity, configured, most)
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(capacity)) {
		if size := max(capacity[name], int(larger[name])); need[name] > size {
			errs = append(errs, &datapath.FullError{Map: name, MaxEntries: size, Need: need[name], Unfit: need[name] - size})
		}
	}
	return errors.Join(errs...)
}

// Run watches the maps. When one is nearly full, it waits for a random time, and then returns the new
// sizes as an error. If a map is full, it does not wait. In both cases the proxy must be able to follow.
func (g *Grower) Run(ctx context.Context) error {
	wait := rand.N(growSpread)
	for range timing.Ticks(ctx, part.Retry) {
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
		wait -= part.Retry
		if wait < 0 || errors.Is(g.Loop.Err(), datapath.ErrMapFull) {
			g.HandOver()
			return larger
		}
	}
	return nil
}

// Checks implements [part.Checker].
func (g *Grower) Checks() []part.Check { return []part.Check{{Name: "growth", Run: g.check}} }

// check fails while maps cannot grow because of the running proxy.
func (g *Grower) check(context.Context) (string, error) {
	if err := g.heldBack.Load(); err != nil {
		return "", *err
	}
	return "no map waits for the proxy", nil
}
