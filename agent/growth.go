package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/projections"
)

const (
	// growSpread is the longest wait before a map grows that still has room. All nodes reach that
	// point at the same revision, and the voters should not pause together.
	growSpread = time.Minute
	// memoryPerRow limits a map to one row for this many bytes of the machine's memory. A row takes
	// some 100 bytes, so no map takes more than a fortieth.
	memoryPerRow = 4096
)

// growth has new sizes of maps by name. As an error, it ends the parts of the agent, which then start
// again with larger maps. Traffic goes on meanwhile.
type growth map[string]uint32

func (g growth) Error() string { return fmt.Sprint("maps must grow: ", map[string]uint32(g)) }

// growthFor doubles maps until their rows fill at most three quarters, but not beyond most. Maps in
// configured keep their size.
func growthFor(need projections.Need, capacity map[string]int, configured map[string]uint32, most int) growth {
	g := growth{}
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

// growth returns the maps that are too small for the tables in force, or for those that did not fit.
func (n *node) growth() growth {
	need := projections.Need{}
	if tables := n.projector.Current(); tables != nil {
		need = tables.Need()
	}
	if full, ok := errors.AsType[*dataplane.FullError](n.projector.Err()); ok {
		need[full.Map] = full.Need
	}
	return growthFor(need, n.kernel.Capacities(), mapSizes(n.Config), mostRows())
}

// mostRows returns the size beyond which no map grows on this machine.
func mostRows() int {
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine) // fails only for a bad pointer
	return int(int64(machine.Totalram) * int64(machine.Unit) / memoryPerRow)
}

// growMaps watches the maps. When one is nearly full, it waits for a random time, and then returns the
// new sizes as an error. If a map is full, it does not wait.
func (n *node) growMaps(ctx context.Context) error {
	wait := rand.N(growSpread)
	for range timing.Every(ctx, retryInterval) {
		if g := n.growth(); len(g) > 0 {
			if wait -= retryInterval; wait < 0 || errors.Is(n.projector.Err(), dataplane.ErrMapFull) {
				n.log.HandOver()
				return g
			}
		}
	}
	return nil
}

// mapSizes returns the sizes of BPF maps that are set in the configuration.
func mapSizes(cfg *Config) map[string]uint32 {
	sizes := map[string]uint32{}
	if cfg.ConntrackMax > 0 {
		sizes["ct4"], sizes["ct6"] = uint32(cfg.ConntrackMax), uint32(cfg.ConntrackMax)
	}
	if cfg.PolicyMax > 0 {
		sizes["policy"] = uint32(cfg.PolicyMax)
	}
	if cfg.FragmentsMax > 0 {
		sizes["fragments"] = uint32(cfg.FragmentsMax)
	}
	maps.Copy(sizes, cfg.MapMax)
	return sizes
}
