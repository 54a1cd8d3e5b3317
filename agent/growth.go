package agent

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

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns/linkrpc"
	"github.com/varve-net/varve/dns/process"
	"github.com/varve-net/varve/internal/timing"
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

// maxMapRows returns the size beyond which no map grows on this machine.
func maxMapRows() int {
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine) // fails only for a bad pointer
	return int(int64(machine.Totalram) * int64(machine.Unit) / memoryPerRow)
}

// grower decides when the maps grow.
type grower struct {
	projector  *projector
	kernel     *dataplane.Dataplane
	configured map[string]uint32 // sizes from the settings
	dnsSocket  string
	handOver   func() // lets another voter become the leader

	heldBack atomic.Pointer[error] // why the maps must not grow now; nil: there is no reason
}

// needed returns the maps that are too small for the tables in force, or for those that did not fit.
func (g *grower) needed() growth {
	need := projections.Need{}
	if tables := g.projector.Current(); tables != nil {
		need = tables.Need()
	}
	if full, ok := errors.AsType[*dataplane.FullError](g.projector.Err()); ok {
		need[full.Map] = full.Need
	}
	return growthFor(need, g.kernel.Capacities(), g.configured, maxMapRows())
}

// run watches the maps. When one is nearly full, it waits for a random time, and then returns the new
// sizes as an error. If a map is full, it does not wait. In both cases the proxy must be able to follow.
func (g *grower) run(ctx context.Context) error {
	wait := rand.N(growSpread)
	for range timing.Every(ctx, retryInterval) {
		larger := g.needed()
		if len(larger) == 0 {
			g.heldBack.Store(nil)
			continue
		}
		if err := checkProxyFollows(ctx, g.dnsSocket); err != nil {
			g.heldBack.Store(new(fmt.Errorf("%s must grow, but %w", strings.Join(slices.Sorted(maps.Keys(larger)), ", "), err)))
			continue
		}
		g.heldBack.Store(nil)
		if wait -= retryInterval; wait < 0 || errors.Is(g.projector.Err(), dataplane.ErrMapFull) {
			g.handOver()
			return larger
		}
	}
	return nil
}

// check is the health check. It fails while maps cannot grow because of the running proxy.
func (g *grower) check(context.Context) (string, error) {
	if err := g.heldBack.Load(); err != nil {
		return "", *err
	}
	return "no map waits for the proxy", nil
}

// checkProxyFollows returns an error if a proxy runs that may keep the old maps after a change of their
// size. Such a proxy would not find containers that come later, and would allow all their requests.
func checkProxyFollows(ctx context.Context, socket string) error {
	proxy := linkrpc.NewClient(socket)
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(ctx, unhealthyAfter)
	defer cancel()
	switch s, err := proxy.Status(ctx); {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ECONNREFUSED):
		return nil // no proxy runs; the next one opens the new maps
	case err != nil:
		return fmt.Errorf("the DNS proxy does not say whether it can use new maps; restart it: %w", err)
	case !s.FollowsMaps:
		return fmt.Errorf("the DNS proxy (process %d) is too old to use new maps, and would not enforce rules for HTTP; upgrade or stop it", s.PID)
	}
	return nil
}

// takeOver is Dataplane.TakeOver, but it changes the size of maps only if the proxy can follow.
func takeOver(ctx context.Context, cfg *Config, kernel *dataplane.Dataplane) error {
	if kernel.Resizes() {
		done, err := process.LockStartup(ctx, dnsDir(cfg.StateDir)) // so that no proxy starts between the check and the change
		if err == nil {
			defer done()
		} else if !errors.Is(err, unix.ENOSPC) { // with a full disk, no proxy can start either
			return err
		}
		if err := checkProxyFollows(ctx, cfg.DNSSocket); err != nil {
			return fmt.Errorf("a map must get another size, but %w", err)
		}
	}
	return kernel.TakeOver()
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
