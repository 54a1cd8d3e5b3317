package dataplane

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// snapshotter copies all maps as they are at one moment, while the Syncer continues to write them. It reads the maps
// without a lock, and records the Syncer's writes meanwhile. Then it applies these writes to what it has read.
type snapshotter struct {
	live    Maps // the Syncer must write through these
	copies  Maps // their rows are those of the last snapshot
	all     []recordedMap
	running chan struct{} // of capacity 1; full during a snapshot
}

// recordedMap has the methods of a writeRecorder that do not depend on its types.
type recordedMap interface {
	// read starts to record writes, and then reads all rows.
	read(ctx context.Context) error
	// stop ends the recording.
	stop()
	// merge applies the recorded writes to the rows that were read.
	merge()
	// release frees the rows and the writes.
	release()
}

func newSnapshotter(m Maps) *snapshotter {
	s := &snapshotter{live: m, running: make(chan struct{}, 1)}
	s.live.IPCache, s.copies.IPCache = recordWrites(s, m.IPCache)
	s.live.IPCacheLPM, s.copies.IPCacheLPM = recordWrites(s, m.IPCacheLPM)
	s.live.Endpoints, s.copies.Endpoints = recordWrites(s, m.Endpoints)
	s.live.Classes, s.copies.Classes = recordWrites(s, m.Classes)
	s.live.Policy, s.copies.Policy = recordWrites(s, m.Policy)
	s.live.Sets, s.copies.Sets = recordWrites(s, m.Sets)
	s.live.Slots, s.copies.Slots = recordWrites(s, m.Slots)
	s.live.Plain = slices.Clone(m.Plain)
	s.copies.Plain = slices.Clone(m.Plain)
	for i, plain := range m.Plain {
		s.live.Plain[i], s.copies.Plain[i] = recordWrites(s, plain)
	}
	return s
}

// snapshot reads the maps, and then calls hold. hold must call mark while no Sync runs; mark takes constant time.
// Then use gets the maps as they were at that moment. It may only read them, and must not keep them.
func (s *snapshotter) snapshot(ctx context.Context, hold func(mark func()) error, use func(Maps) error) error {
	select {
	case s.running <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() {
		s.each(recordedMap.release)
		<-s.running
	}()
	for _, m := range s.all {
		if err := m.read(ctx); err != nil {
			return err
		}
	}
	if err := hold(func() { s.each(recordedMap.stop) }); err != nil {
		return err
	}
	s.each(recordedMap.merge)
	return use(s.copies)
}

func (s *snapshotter) each(step func(recordedMap)) {
	for _, m := range s.all {
		step(m)
	}
}

// writeRecorder is a Map that records its writes during a snapshot.
type writeRecorder[K, V comparable] struct {
	Map[K, V]
	rows map[K]V // only the snapshot's goroutine uses them

	mu        sync.Mutex
	recording bool
	written   map[K]V
	deleted   map[K]struct{} // a key that is also in written was written later
}

// copiedMap is a Map whose Rows are those of a snapshot.
type copiedMap[K, V comparable] struct {
	Map[K, V]
	source *writeRecorder[K, V]
}

// Rows implements Map.
func (m copiedMap[K, V]) Rows(ctx context.Context) (map[K]V, error) { return m.source.rows, ctx.Err() }

func recordWrites[K, V comparable](s *snapshotter, m Map[K, V]) (live, copied Map[K, V]) {
	r := &writeRecorder[K, V]{Map: m}
	s.all = append(s.all, r)
	return r, copiedMap[K, V]{Map: m, source: r}
}

func (m *writeRecorder[K, V]) read(ctx context.Context) (err error) {
	m.mu.Lock()
	m.recording = true
	m.written = map[K]V{}
	m.deleted = map[K]struct{}{}
	m.mu.Unlock()
	for {
		// Older kernels end the batch lookup of a trie with EINTR if several consecutive rows vanish during it.
		m.rows, err = m.Rows(ctx)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (m *writeRecorder[K, V]) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recording = false
}

func (m *writeRecorder[K, V]) merge() {
	for k := range m.deleted {
		delete(m.rows, k)
	}
	maps.Copy(m.rows, m.written)
}

func (m *writeRecorder[K, V]) release() {
	m.stop()
	m.rows = nil
	m.written = nil
	m.deleted = nil
}

// Put implements Map. A write that ends before the recording starts is in the map before it is read.
func (m *writeRecorder[K, V]) Put(keys []K, values []V) (int, error) {
	done, err := m.Map.Put(keys, values)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recording {
		for i, k := range keys[:done] {
			m.written[k] = values[i]
		}
	}
	return done, err
}

// Delete implements Map. After an error the rows count as not deleted, so a snapshot hides none that is left.
func (m *writeRecorder[K, V]) Delete(keys []K) error {
	if err := m.Map.Delete(keys); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recording {
		for _, k := range keys {
			delete(m.written, k)
			m.deleted[k] = struct{}{}
		}
	}
	return nil
}

// scan implements scanner.
func (m *writeRecorder[K, V]) scan(cursor *scanCursor, fn func([]K, []V)) (end bool, err error) {
	return scan(context.Background(), m.Map, cursor, fn)
}
