package flows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/timing"
)

// Defaults of Config.
const (
	DefaultMaxBytes = 256 << 20
	DefaultMaxAge   = 7 * 24 * time.Hour
)

// Times at which blocks are written.
const (
	// writeEvery limits how much is lost when the process is killed.
	writeEvery = 5 * time.Second
	// idleEvery is how often a store without flows writes an empty block, which shows that
	// it was recording.
	idleEvery = 30 * time.Second
)

// segmentParts is the number of segments in a full store. The oldest one is deleted as a
// whole.
const segmentParts = 16

// maxFlows limits the distinct flows that are counted between two blocks. Each needs about
// 250 bytes.
const maxFlows = 100_000

// followBuffer is how many flows can wait for a slow follower.
const followBuffer = 4096

// Config holds the settings of a Store.
type Config struct {
	Dir      string
	MaxBytes int64         // limit for all segments together
	MaxAge   time.Duration // limit for the age of a segment's newest flow
	// Lost returns the number of events, since some fixed time, that did not fit into the
	// ring buffer.
	Lost   func() (uint64, error)
	Logger *slog.Logger

	now        func() time.Time
	writeEvery time.Duration
}

// Store is a node's flow record. It is safe for concurrent use.
type Store struct {
	Config
	ageNow func() time.Time // the time from which MaxAge counts back; only for the writer

	mu         sync.Mutex
	segments   []*segment // sorted by age; the last one is written to. Only Run changes them
	file       *os.File   // the file of the last segment
	counts     map[Key]*Flow
	held       map[int]int // number of distinct flows in counts, by holder
	requests   requestShares
	fromNS     int64 // beginning of the current block
	gap        bool  // nothing was recorded just before the current block
	overflowed uint64
	lostBefore uint64
	followers  map[*follower]struct{}
	trend      *trend // has its own lock
	failed     error  // why the last block could not be written
	observed   uint64
	closed     bool
	readOnly   bool // opened by OpenReadOnly
}

type follower struct {
	flows  chan Flow
	missed uint64 // guarded by Store.mu
}

// Open opens or creates the store in a directory that nobody else writes to. If a crash
// left a torn end in the last segment, Open cuts it off.
func Open(cfg Config) (*Store, error) {
	cfg.MaxBytes, cfg.MaxAge = cmp.Or(cfg.MaxBytes, DefaultMaxBytes), cmp.Or(cfg.MaxAge, DefaultMaxAge)
	cfg.writeEvery = cmp.Or(cfg.writeEvery, writeEvery)
	system := cfg.now == nil
	if system {
		cfg.now = time.Now
	}
	if cfg.Lost == nil {
		cfg.Lost = func() (uint64, error) { return 0, nil }
	}
	s := &Store{Config: cfg, counts: map[Key]*Flow{}, held: map[int]int{}, gap: true, followers: map[*follower]struct{}{}, trend: newTrend()}
	if err := s.open(); err != nil {
		return nil, fmt.Errorf("flow store %s: %w", cfg.Dir, err)
	}
	if s.ageNow = s.now; system {
		steady := timing.SteadyFrom(s.Stats().ToNS)
		s.ageNow = func() time.Time { return steady.Of(time.Now()) }
	}
	return s, nil
}

// OpenReadOnly opens the current content of a record, which another process may be writing.
// Only Read, Stats, Now and Close may be called. It changes nothing in the directory.
func OpenReadOnly(dir string) (*Store, error) {
	s := &Store{Config: Config{Dir: dir}, readOnly: true, trend: newTrend()}
	var err error
	if s.segments, err = scanDir(dir, s.trend.note); err != nil {
		return nil, fmt.Errorf("flow store %s: %w", dir, err)
	}
	end := s.Stats().ToNS
	s.now = func() time.Time { return time.Unix(0, end) }
	return s, nil
}

// Damage names each damaged file of the record, and what is wrong with it.
func (s *Store) Damage() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seg := range s.segments {
		if seg.damage != "" {
			all = append(all, seg.path+": "+seg.damage)
		}
	}
	return all
}

// Now returns the time from which "an hour ago" counts back: the clock's time, or the end
// of the record if it is read-only.
func (s *Store) Now() time.Time { return s.now() }

func (s *Store) open() error {
	if err := os.MkdirAll(s.Dir, 0o750); err != nil {
		return err
	}
	var err error
	if s.segments, err = scanDir(s.Dir, s.trend.note); err != nil {
		return err
	}
	if n := len(s.segments); n > 0 {
		if err := s.resume(s.segments[n-1]); err != nil {
			return err
		}
	}
	s.fromNS = s.now().UnixNano()
	if s.lostBefore, err = s.Lost(); err != nil {
		return err
	}
	return nil
}

// resume continues the last segment, unless it is damaged.
func (s *Store) resume(last *segment) error {
	if last.damage != "" {
		s.Logger.Warn("a flow segment is damaged; the part before the damage stays readable", "segment", last.path, "problem", last.damage)
		return nil // the next block begins a new segment
	}
	f, err := os.OpenFile(last.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if last.torn {
		s.Logger.Info("cut off the torn end of a flow segment", "segment", last.path, "offset", last.end)
		if last.end < headerSize {
			_, err = f.WriteAt(appendHeader(nil), 0)
			last.end = headerSize
		}
		if err = errors.Join(err, f.Truncate(last.end)); err != nil {
			return errors.Join(err, f.Close())
		}
		last.torn = false
	}
	s.file = f
	return nil
}

// Observe counts one event: a flow with a Count of 1 or more, seen at its LastNS. holder identifies the container
// that caused the flow. The store limits how many distinct flows one container can have in memory, so that there is
// room for the others.
func (s *Store) Observe(f Flow, holder int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.observed += f.Count
	for to := range s.followers {
		select {
		case to.flows <- f:
		default:
			to.missed += f.Count
		}
	}
	have, ok := s.counts[f.Key]
	switch {
	case ok:
		have.LastNS, have.LastRevision = max(have.LastNS, f.LastNS), max(have.LastRevision, f.LastRevision)
		have.Count += f.Count
		have.LatencyNS += f.LatencyNS
	case len(s.counts)+s.held[holder] >= maxFlows, // the holder already has as many flows as are still free
		!s.requests.take(&f.Key, holder):
		s.overflowed += f.Count
	default:
		f := f
		s.counts[f.Key] = &f
		s.held[holder]++
	}
}

// Overflow notes that events are missing, because there were too many different ones.
func (s *Store) Overflow(events uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.overflowed += events
}

// Run writes blocks until ctx ends. Then it writes the last one.
func (s *Store) Run(ctx context.Context) {
	t := time.NewTicker(s.writeEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			s.write(true)
			return
		case <-t.C:
			s.write(false)
		}
	}
}

// write appends the flows that were counted since the last block. Without flows it writes
// only rarely, unless must is true.
func (s *Store) write(must bool) {
	s.mu.Lock()
	err := s.writeLocked(must)
	s.mu.Unlock()
	err = errors.Join(err, s.expire(s.ageNow().UnixNano())) // also if the disk is full
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		if s.failed == nil {
			s.Logger.Error("flows are not recorded", "error", err)
		}
		s.failed = err
		return
	}
	if s.failed != nil {
		s.Logger.Info("flows are recorded again")
		s.failed = nil
	}
}

func (s *Store) writeLocked(must bool) error {
	now := s.now().UnixNano()
	lost, err := s.Lost()
	if err != nil {
		// Only the number of lost events is unknown. The next block will contain it.
		s.Logger.Debug("cannot read the number of lost events", "error", err)
		lost = s.lostBefore
	}
	b := &block{fromNS: s.fromNS, toNS: max(now, s.fromNS), gap: s.gap, overflowed: s.overflowed, flows: make([]Flow, 0, len(s.counts))}
	if lost > s.lostBefore {
		b.lost = lost - s.lostBefore
	}
	if len(s.counts) == 0 && b.lost == 0 && b.overflowed == 0 && !must && now-s.fromNS < int64(idleEvery) {
		return nil
	}
	for _, f := range s.counts {
		b.fromNS = min(b.fromNS, f.FirstNS)
		b.flows = append(b.flows, *f)
	}
	sortByAge(b.flows)
	// Flows that cannot be written are lost, because memory is limited and a full disk may
	// stay full. The next block that can be written records the gap.
	s.counts, s.held, s.requests = map[Key]*Flow{}, map[int]int{}, requestShares{}
	if err := s.append(b); err != nil {
		for i := range b.flows {
			s.overflowed += b.flows[i].Count
		}
		return err
	}
	s.fromNS, s.gap, s.overflowed, s.lostBefore = b.toNS, false, 0, lost
	return nil
}

// Close ends recording. Run must have returned.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.file == nil {
		s.closed = true
		return nil
	}
	s.closed = true
	return errors.Join(s.file.Sync(), s.file.Close())
}

// Stats describes the state of the store.
type Stats struct {
	Bytes            int64
	Segments         int
	Flows            int    // number of flows in files, counted once for every block
	FromNS, ToNS     int64  // the recorded period; 0: nothing is recorded
	Pending          int    // distinct flows that are only in memory
	Lost, Overflowed uint64 // events that are missing in the record
	Observed         uint64 // events since Open
	Err              error  // why the last block could not be written
}

// Stats returns the size and the period of the store, and its errors.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := Stats{Segments: len(s.segments), Pending: len(s.counts), Overflowed: s.overflowed, Observed: s.observed, Err: s.failed}
	for _, seg := range s.segments {
		st.Bytes += seg.end
		if seg.fromNS != 0 && (st.FromNS == 0 || seg.fromNS < st.FromNS) {
			st.FromNS = seg.fromNS
		}
		st.ToNS = max(st.ToNS, seg.toNS)
		st.Lost += seg.lost
		st.Overflowed += seg.overflowed
		st.Flows += seg.flows
	}
	for _, f := range s.counts {
		if st.FromNS == 0 || f.FirstNS < st.FromNS {
			st.FromNS = f.FirstNS
		}
		st.ToNS = max(st.ToNS, f.LastNS)
	}
	return st
}

// append writes a block to the last segment, or to a new one.
func (s *Store) append(b *block) error {
	body, err := b.encode()
	if err != nil {
		return err
	}
	if len(body) > maxBody {
		return fmt.Errorf("a block of %d bytes", len(body))
	}
	frame := appendFrame(nil, body)
	if s.file != nil {
		last := s.segments[len(s.segments)-1]
		// Also finish a segment when it covers a part of the maximum age, so that old
		// segments can be deleted.
		if last.end+int64(len(frame)) > s.MaxBytes/segmentParts || last.fromNS != 0 && b.toNS-last.fromNS > int64(s.MaxAge)/segmentParts {
			if err := s.file.Close(); err != nil {
				return err
			}
			s.file = nil
		}
	}
	if s.file == nil {
		if err := s.begin(b.fromNS); err != nil {
			return err
		}
	}
	last := s.segments[len(s.segments)-1]
	if _, err := s.file.WriteAt(frame, last.end); err != nil {
		return errors.Join(err, s.file.Truncate(last.end))
	}
	last.end += int64(len(frame))
	last.note(b)
	s.trend.note(b)
	return nil
}

func (s *Store) begin(fromNS int64) error {
	if n := len(s.segments); n > 0 {
		fromNS = max(fromNS, s.segments[n-1].name+1)
	}
	seg := &segment{path: filepath.Join(s.Dir, segmentName(fromNS)), name: fromNS, end: headerSize}
	f, err := os.OpenFile(seg.path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(appendHeader(nil), 0); err != nil {
		return errors.Join(err, f.Close(), os.Remove(seg.path))
	}
	s.file = f
	s.segments = append(s.segments, seg)
	return nil
}
