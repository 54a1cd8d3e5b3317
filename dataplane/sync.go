package dataplane

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// A Syncer makes the maps match the desired tables. It reads the maps once and then remembers
// their content, so nobody else may write to them. It is safe for concurrent use.
//
// # Order of writes
//
// The verdict of an endpoint on a peer depends on two rows that cannot be written at the same
// time: the endpoint's row (table and scope) and the peer's row in the ipcache. After every
// single write, each verdict is either the one of the old tables or the one of the new tables:
//
//  1. Policy and class rows are added. Nothing refers to them yet.
//  2. Rows of deleted endpoints are removed.
//  3. Rows of changed endpoints are replaced, each in one step.
//  4. Rows of the ipcache are added and changed, the longest prefix first. Then old rows are
//     removed, the shortest prefix first. So an address never matches a prefix that it
//     belongs to neither before nor after the change.
//  5. Rows of new endpoints are added.
//  6. The generations of the changed addresses are increased. Now the tables are in force.
//  7. Policy and class rows without a reference are removed.
//
// After step 6, the flows of addresses that now belong to another endpoint are ended: see vacated.
//
// The rows from which new connections to services choose a backend (slotTables) change after the
// plain maps of step 1.
//
// Plain maps (projections.Plain) with an order up to 0 are written before step 1, and their
// old rows are removed in step 7. For higher orders, old rows are removed before step 1, and
// new ones are written after step 5.
//
// A program reads the generation before any row. So a verdict that it stores from rows of
// before step 6 is outdated from step 6 on, and the earlier steps need not wait for running
// programs. Before step 7, the Syncer waits for the program runs that may still use old rows.
//
// If both the policy of endpoints and the peers change, a changed endpoint could meet a peer
// that its policy does not know. The type transition prevents that. Between its steps, the
// Syncer waits for program runs that may use older rows (Maps.Quiesce), so that no run mixes
// old and new rows.
type Syncer struct {
	maps Maps

	mu     sync.Mutex
	have   *rows        // nil: unknown, must be read
	ahead  []prefixRow  // from ReadAhead, until the next Sync
	synced syncedTables // from the last Sync without an error
	// uncleaned is the change whose step 7 is still to do; nil: none.
	uncleaned *change
	// pending is a partial change whose policy and class rows are in the maps, but not in have yet. So a caller of
	// Enforce need not wait until have is updated. Nil: none; see updateRows.
	pending *change
	// released are backends that were removed from their service, but whose addresses still
	// belong to someone. Connections to them continue. They are also in the map Left, for
	// the next agent.
	released map[abi.BackendKey]struct{}
	maglev   *maglev
	vacated  *vacated // nil: flows are never ended
}

// NewSyncer returns a Syncer that has not read the maps yet.
func NewSyncer(m Maps) *Syncer {
	return &Syncer{maps: m.tracked(), released: map[abi.BackendKey]struct{}{}}
}

// ReadAhead reads the largest maps for the first Sync. Call it while the first tables are computed.
// If it fails, Sync reads them again.
func (s *Syncer) ReadAhead(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have == nil {
		s.ahead, _ = readPrefixes(ctx, s.maps, 0)
	}
}

// Forget makes the next Sync read the maps again and repair differences.
func (s *Syncer) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.have, s.synced, s.uncleaned, s.pending = nil, syncedTables{}, nil, nil
}

// putEndpoint writes the row of an endpoint that will be removed soon. It is not written
// again, unless the endpoint changes.
func (s *Syncer) putEndpoint(k abi.EndpointKey, v abi.EndpointValue) error {
	return s.withRows(func(have *rows) error {
		if _, err := s.maps.Endpoints.Put([]abi.EndpointKey{k}, []abi.EndpointValue{v}); err != nil {
			return err
		}
		have.endpoints[k] = v
		return nil
	})
}

// Changes counts the changed rows of one map.
type Changes struct {
	Added, Updated, Deleted int
}

// Stats describes what a Sync did.
type Stats struct {
	IPCache, IPCacheLPM, Endpoints, Classes, Policy Changes
	Plain                                           []Changes // in the order of projections.PlainMaps
	// Unbound contains the ids of endpoints without an interface, which have no row.
	Unbound []uint32
	// AllFlows says that all flows are judged again, not only those of certain addresses.
	AllFlows bool
	// Transition says that policy and peers changed at the same time, so that intermediate
	// rows were needed.
	Transition bool
	Duration   time.Duration
}

// Total returns the number of rows that were added, updated or deleted in all maps.
func (s Stats) Total() int {
	n := 0
	for _, all := range [][]Changes{{s.IPCache, s.IPCacheLPM, s.Endpoints, s.Classes, s.Policy}, s.Plain} {
		for _, c := range all {
			n += c.Added + c.Updated + c.Deleted
		}
	}
	return n
}

// ByMap returns the changes by the name of the map.
func (s *Stats) ByMap() map[string]Changes {
	out := map[string]Changes{
		projections.IPCacheMap.Name(): s.IPCache, projections.IPCacheTrie: s.IPCacheLPM, projections.EndpointMap.Name(): s.Endpoints,
		projections.ClassMap.Name(): s.Classes, projections.PolicyMap.Name(): s.Policy,
	}
	for i, p := range projections.PlainMaps() {
		out[p.Name()] = Changes{}
		if i < len(s.Plain) {
			out[p.Name()] = s.Plain[i]
		}
	}
	return out
}

// Sync makes the maps match desired. bind contains the interface number of the host side
// for each endpoint id. Endpoints that are missing in bind get no row. After the last
// write, Sync returns, and the new tables apply to every packet.
//
// ctx can stop it only before the first write. A *FullError means that no verdict has
// changed. After any other error, the maps may be in any state between the old and the new
// tables. The next Sync then reads them again and completes the change.
//
// delta is the difference between desired and earlier tables. If the last successful Sync wrote
// these earlier tables, Sync looks only at the delta and the interfaces. Otherwise it compares
// all rows. It also does that for the zero delta, after Forget, if policy and peers change at the
// same time, and if a map has little room. Order and guarantees are the same.
func (s *Syncer) Sync(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	start := time.Now()
	stats, err := s.enforce(ctx, desired, delta, bind)
	if err == nil {
		err = s.clean()
	}
	stats.Duration = time.Since(start)
	return stats, err
}

// Enforce is the first part of Sync. When it returns, the new tables apply to every
// packet. Rows without a reference stay until Clean or the next change, which then has to
// remove them first.
func (s *Syncer) Enforce(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	start := time.Now()
	stats, err := s.enforce(ctx, desired, delta, bind)
	stats.Duration = time.Since(start)
	return stats, err
}

// Clean removes the rows that Enforce left. After an error, the next Sync reads the maps
// again.
func (s *Syncer) Clean() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clean()
}

func (s *Syncer) clean() error {
	s.updateRows()
	c := s.uncleaned
	if s.uncleaned = nil; c == nil || s.have == nil {
		return nil
	}
	w := &writer{Maps: s.maps, have: s.have, maglev: s.maglev}
	if err := w.clean(c); err != nil {
		s.have, s.synced = nil, syncedTables{}
		return err
	}
	return s.release(c.plain[backendsIndex].gone)
}

func (s *Syncer) enforce(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	if err := s.clean(); err != nil {
		return Stats{}, err
	}

	// A crash may have come after the rows were written, but before the generations were increased.
	first := s.have == nil
	if err := ctx.Err(); err != nil {
		return Stats{}, err
	}
	if first {
		have, err := readRowsWith(ctx, s.maps, &desired.IPCache, s.ahead)
		s.ahead = nil
		if err != nil {
			return Stats{}, err
		}
		left, err := s.maps.Left.Rows(ctx)
		if err != nil {
			return Stats{}, err
		}
		s.have = have // only now, because the next call must be a first one again after an error
		for b := range left {
			s.released[b] = struct{}{}
		}
	}
	c, unbound := s.partial(desired, &delta, bind), unboundOf(desired, bind)
	if c == nil {
		want, _ := bindRows(desired, bind)
		c = newChange(s.have, want)
	}
	c.allFlows = c.allFlows || first
	stats := c.stats()
	stats.Unbound = unbound
	if stats.Total() == 0 && !first {
		s.done(c, desired, bind)
		return stats, s.vacated.settle(c, s.have.prefixes, first)
	}
	if err := s.vacated.note(c, delta.From != nil); err != nil {
		if first {
			s.have = nil
		}
		return stats, err
	}
	w := &writer{Maps: s.maps, have: s.have, maglev: s.maglev}
	if err := w.apply(c); err != nil {
		// If a full map was detected before the first write, the known rows are still
		// right.
		s.synced = syncedTables{}
		if full := (*datapath.FullError)(nil); first || !errors.As(err, &full) || w.wrote {
			s.have = nil
		}
		return stats, err
	}
	s.done(c, desired, bind)
	s.uncleaned = c
	if c.partial {
		s.pending = c
	}
	return stats, s.vacated.settle(c, s.have.prefixes, first)
}

// updateRows updates have, so that it matches the maps.
func (s *Syncer) updateRows() {
	if c := s.pending; c != nil && s.have != nil {
		applyChanges(s.have.policy, c.policy)
		applyChanges(s.have.classes, c.classes)
	}
	s.pending = nil
}

func (s *Syncer) done(c *change, desired *projections.Tables, bind map[uint32]int) {
	if c.partial {
		s.recordPartial(c, desired, bind)
	} else {
		s.recordFull(c, desired, bind)
	}
}

// putAddress writes the row of an address that will be removed soon, as [Syncer.putEndpoint] does.
func (s *Syncer) putAddress(k abi.IPCacheKey, v abi.IPCacheValue) error {
	return s.withRows(func(have *rows) error {
		if _, err := s.maps.IPCache.Put([]abi.IPCacheKey{k}, []abi.IPCacheValue{v}); err != nil {
			return err
		}
		have.prefixes.set(prefix{PrefixLen: fullLength, Addr: k.Addr}, v)
		return nil
	})
}
