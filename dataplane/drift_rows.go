package dataplane

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/projections"
)

// How much of each map one pass compares: all rows of a small map, and a part of a larger
// one, so that sweepPasses passes compare every row. Very large maps take more passes.
const (
	sweepRows     = 8192
	mostSweepRows = 32768
	sweepPasses   = kernel.SweepPasses
	// mostPrefixRows replaces mostSweepRows for the ipcache, which has every address of the cluster. So the cost of a
	// pass does not grow with the cluster.
	mostPrefixRows = sweepRows
	// mostPlainRows does the same for the maps of services and nodes, which decide no verdict.
	mostPlainRows = bpfmap.BatchRows
)

// rowChecker finds rows in the kernel that somebody else has changed. It reads each map in
// batches, and compares the rows with those that the Syncer remembers. The Syncer waits at
// most for one batch. Before it reports a difference, it reads all maps to confirm it. It is
// not safe for concurrent use.
type rowChecker struct {
	s      *Syncer
	sweeps []sweeper
}

type sweeper interface {
	// step does one pass and reports whether something may differ.
	step(ctx context.Context, s *Syncer) (differs bool, err error)
}

func newRowChecker(s *Syncer) *rowChecker {
	m := s.maps
	c := &rowChecker{s: s, sweeps: []sweeper{
		sweepByRow(m.Policy, mostSweepRows, func(r *rows) map[abi.PolicyKey]abi.PolicyValue { return r.policy }),
		sweepByRow(m.Classes, mostSweepRows, func(r *rows) map[abi.ClassKey]abi.ClassValue { return r.classes }),
		sweepByRow(m.Endpoints, mostSweepRows, func(r *rows) map[abi.EndpointKey]abi.EndpointValue { return r.endpoints }),
		sweepBySum(m.IPCache, true, func(k abi.IPCacheKey) prefix { return prefix{PrefixLen: fullLength, Addr: k.Addr} }),
		sweepBySum(m.IPCacheLPM, false, func(k abi.IPCacheLPMKey) prefix { return k }),
		sweepByRow(m.Sets, mostPlainRows, func(r *rows) map[string]string { return r.sets }),
		sweepByRow(m.Slots, mostPlainRows, func(r *rows) map[string]string { return r.slots }),
	}}
	for i, p := range m.Plain {
		c.sweeps = append(c.sweeps, sweepByRow(p, mostPlainRows, func(r *rows) map[string]string { return r.plain[i] }))
	}
	return c
}

// pass compares the next part of the maps. If something differs, it returns the differences
// in all maps, and the urgent ones are repaired already: see settle. The caller must call
// Sync to repair the rest.
func (c *rowChecker) pass(ctx context.Context, t *projections.Tables) ([]datapath.Difference, error) {
	for _, w := range c.sweeps {
		differs, err := w.step(ctx, c.s)
		if err != nil {
			return nil, err
		}
		if !differs {
			continue
		}
		if ds, err := c.s.repairUrgent(ctx, t); len(ds) > 0 || err != nil {
			c.s.Forget()
			return ds, err
		}
	}
	return nil, nil
}

// scanner is a Map in the kernel that can be read in several steps.
type scanner[K, V comparable] interface {
	// scan reads some rows from cursor on. fn must not keep the slices.
	scan(cursor *scanCursor, fn func([]K, []V)) (end bool, err error)
}

type scanCursor struct {
	at   ebpf.MapBatchCursor
	size int // size of a batch; 0: the default
	// keys and values are slices for a batch, or nil. They are reused, so that checks for drift make no garbage.
	keys, values any
	rows         int  // in the last batch
	midway       bool // at is not the start
	whole        bool // the last batch was the whole map
}

// errRestart: a hash bucket has more rows than a batch. The scan starts again with larger
// batches.
var errRestart = errors.New("the scan starts again")

// scan implements scanner.
func (m *KernelMap[K, V]) scan(cursor *scanCursor, fn func([]K, []V)) (end bool, err error) {
	if size := cursor.sizeFor(m.m); cursor.keys == nil {
		cursor.keys, cursor.values = make([]K, size), make([]V, size)
	}
	n, err := cursor.read(m.m)
	if end, err = cursor.after(m.name, err); err == nil {
		fn(bpfmap.WithoutUnreachable(cursor.keys.([]K)[:n], cursor.values.([]V)[:n]))
	}
	return end, err
}

// sizeFor returns the maximum size of the next batch.
func (c *scanCursor) sizeFor(m *ebpf.Map) int {
	if c.size == 0 {
		c.size = min(bpfmap.BatchRows, max(int(m.MaxEntries()), 1))
	}
	return c.size
}

// after handles the result of reading a batch.
func (c *scanCursor) after(name string, err error) (end bool, _ error) {
	switch {
	case err == nil:
		return false, nil
	case errors.Is(err, ebpf.ErrKeyNotExist):
		return true, nil
	case errors.Is(err, unix.ENOSPC):
		*c = scanCursor{size: 2 * c.size}
		return false, errRestart
	}
	return false, fmt.Errorf("map %s: batch lookup: %w", name, err)
}

// comparison compares the rows of one map, which come in batches, with those that the Syncer remembers.
type comparison[K, V comparable] interface {
	// count returns how many rows the map should have.
	count(have *rows) int
	// begin forgets all batches.
	begin()
	// batch takes the next rows. It returns true if it already knows that one of them is wrong.
	batch(have *rows, keys []K, values []V) (differs bool)
	// end reports whether all batches together differ from have. The Syncer has written some rows since
	// begin. These may have been read or not, so end leaves them to the next sweep.
	end(have *rows, written map[K]struct{}) (differs bool)
}

// sweep reads one map again and again, a part in each pass.
type sweep[K, V comparable] struct {
	m       Map[K, V]
	compare comparison[K, V]
	most    int // rows in one pass over a large map

	cursor scanCursor
	begun  bool
}

func (w *sweep[K, V]) step(ctx context.Context, s *Syncer) (differs bool, err error) {
	budget := 0 // rows to read in this pass
	for done := 0; ; {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		end := false
		err := s.withRows(func(have *rows) (err error) {
			if !w.begun {
				w.begin()
			}
			if budget == 0 {
				budget = rowsOfPass(w.compare.count(have), w.most)
			}
			end, err = scan(ctx, w.m, &w.cursor, func(keys []K, values []V) {
				done += len(keys)
				differs = w.compare.batch(have, keys, values) || differs
			})
			if err == nil && end && !differs {
				written, known := w.written()
				differs = !known || w.compare.end(have, written)
			}
			return err
		})
		if err != nil || differs || end {
			w.begun = false
		}
		switch {
		case errors.Is(err, errUnknown):
			return false, nil
		case errors.Is(err, errRestart):
		case err != nil || differs || end || done >= budget:
			return differs, err
		}
	}
}

// rowsOfPass returns after how many rows a pass ends, for a map with count rows.
func rowsOfPass(count, most int) int {
	if count <= sweepRows {
		return sweepRows + 1
	}
	return min(count/sweepPasses+1, most)
}

func (w *sweep[K, V]) begin() {
	w.begun = true
	w.cursor.rewind()
	w.compare.begin()
	if n, ok := w.m.(*writeTracker[K, V]); ok {
		n.begin()
	}
}

// written returns the rows that the Syncer has written in this sweep; false: there were too many.
func (w *sweep[K, V]) written() (map[K]struct{}, bool) {
	if n, ok := w.m.(*writeTracker[K, V]); ok {
		return n.writtenKeys()
	}
	return nil, true
}

var seed = maphash.MakeSeed()

// byRow looks up each row. At the end, the number of rows shows whether some are missing.
type byRow[K, V comparable] struct {
	want  func(*rows) map[K]V
	right []uint64 // hashes of the keys of correct rows
}

func sweepByRow[K, V comparable](m Map[K, V], most int, want func(*rows) map[K]V) sweeper {
	return &sweep[K, V]{m: m, compare: &byRow[K, V]{want: want}, most: most}
}

func (c *byRow[K, V]) count(have *rows) int { return len(c.want(have)) }

func (c *byRow[K, V]) begin() { c.right = c.right[:0] }

func (c *byRow[K, V]) batch(have *rows, keys []K, values []V) bool {
	want := c.want(have)
	for i, k := range keys {
		if v, ok := want[k]; !ok || v != values[i] {
			return true
		}
		c.right = append(c.right, maphash.Comparable(seed, k))
	}
	return false
}

func (c *byRow[K, V]) end(have *rows, written map[K]struct{}) bool {
	want := c.want(have)
	missing := len(want) - len(c.right)
	for k := range written {
		if _, ok := want[k]; ok {
			missing--
		}
	}
	hashes := hashesOf(written)
	for _, h := range c.right {
		if _, ok := hashes[h]; ok {
			missing++
		}
	}
	return missing != 0
}

func hashesOf[K comparable](keys map[K]struct{}) map[uint64]struct{} {
	hashes := make(map[uint64]struct{}, len(keys))
	for k := range keys {
		hashes[maphash.Comparable(seed, k)] = struct{}{}
	}
	return hashes
}

// bySum compares one of the two maps of the ipcache by the sum of its rows' hashes. To look
// up each row in the tree of a large cluster would take five times as long as to read it.
type bySum[K comparable] struct {
	prefix func(K) prefix
	exact  bool // this is the exact map, not the trie
	read   []hashedRow
}

// hashedRow has the hashes of a row's key, and of the whole row.
type hashedRow struct{ key, row uint64 }

func sweepBySum[K comparable](m Map[K, abi.IPCacheValue], exact bool, prefix func(K) prefix) sweeper {
	return &sweep[K, abi.IPCacheValue]{m: m, compare: &bySum[K]{prefix: prefix, exact: exact}, most: mostPrefixRows}
}

func (c *bySum[K]) count(have *rows) int {
	exact, trie := have.prefixes.count()
	if c.exact {
		return exact
	}
	return trie
}

func (c *bySum[K]) begin() { c.read = c.read[:0] }

func (c *bySum[K]) batch(_ *rows, keys []K, values []abi.IPCacheValue) bool {
	for i, k := range keys {
		c.read = append(c.read, hashedRow{maphash.Comparable(seed, k), hashOf(c.prefix(k), values[i])})
	}
	return false
}

func (c *bySum[K]) end(have *rows, written map[K]struct{}) bool {
	sums := have.prefixes.sum()
	rest := sums.trie
	if c.exact {
		rest = sums.exact
	}
	for k := range written {
		if v, ok := have.prefixes.get(c.prefix(k)); ok {
			rest -= hashOf(c.prefix(k), v)
		}
	}
	hashes := hashesOf(written)
	for _, r := range c.read {
		if _, ok := hashes[r.key]; !ok {
			rest -= r.row
		}
	}
	return rest != 0
}

// scan reads a scanner in steps, and any other map at once.
func scan[K, V comparable](ctx context.Context, m Map[K, V], cursor *scanCursor, fn func([]K, []V)) (end bool, err error) {
	if s, ok := m.(scanner[K, V]); ok {
		return s.scan(cursor, fn)
	}
	rows, err := m.Rows(ctx)
	if err != nil {
		return true, err
	}
	for k, v := range rows {
		fn([]K{k}, []V{v})
	}
	return true, nil
}

// readAll calls fn for all rows of a map, in batches. fn must not keep the slices. It calls
// restart before it reads the first row, which may be more than once.
func readAll[K, V comparable](ctx context.Context, m Map[K, V], restart func(), fn func([]K, []V)) error {
	restart()
	for cursor := new(scanCursor); ; {
		if err := ctx.Err(); err != nil {
			return err
		}
		switch end, err := scan(ctx, m, cursor, fn); {
		case errors.Is(err, errRestart):
			restart()
		case err != nil || end:
			return err
		}
	}
}

// errUnknown: the Syncer does not know the content of the maps. Its next Sync will read
// them.
var errUnknown = errors.New("the rows are unknown")

// withRows calls fn with the rows that the Syncer wrote last. Meanwhile the Syncer cannot
// write.
func (s *Syncer) withRows(fn func(*rows) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have == nil {
		return errUnknown
	}
	s.updateRows()
	return fn(s.have)
}

// repairUrgent reads all maps, and returns the differences to what the Syncer wrote. It also
// repairs the urgent ones. The caller must then call Sync for the rest. The order is
// important: no write may allow a packet that both the old and the correct rows deny. So it
// removes wrong allows, adds missing denies, removes wrong denies, adds missing classes,
// and removes wrong classes.
func (s *Syncer) repairUrgent(ctx context.Context, t *projections.Tables) ([]datapath.Difference, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have == nil {
		return nil, nil
	}
	s.updateRows()
	have, err := readRows(ctx, s.maps, s.have.prefixes.table)
	if err != nil {
		return nil, err
	}
	want := s.have
	ds := compareRows(s.maps, have, want, t)
	if len(ds) == 0 {
		return nil, nil
	}
	sortDifferences(ds)
	return ds, (&writer{Maps: s.maps, have: have}).restore(want)
}

func (w *writer) restore(want *rows) error {
	// Remove wrong allows first. That allows nothing new, and makes room.
	err := remove(w, w.Policy, w.have.policy, func(k abi.PolicyKey) bool {
		_, ok := want.policy[k]
		return !ok && w.have.policy[k].Verdict != abi.VerdictDeny
	})
	if err != nil {
		return err
	}
	denies := make(map[abi.PolicyKey]abi.PolicyValue)
	for k, v := range want.policy {
		if v.Verdict == abi.VerdictDeny {
			denies[k] = v
		}
	}
	if err := w.putPolicy(denies); err != nil {
		return err
	}
	if err := remove(w, w.Policy, w.have.policy, func(k abi.PolicyKey) bool { _, ok := want.policy[k]; return !ok }); err != nil {
		return err
	}
	if err := w.putClasses(want.classes); err != nil {
		return err
	}
	return remove(w, w.Classes, w.have.classes, func(k abi.ClassKey) bool { _, ok := want.classes[k]; return !ok })
}
