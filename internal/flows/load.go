package flows

import (
	"errors"
	"io/fs"
	"slices"
	"sync"
)

// list finds the files of the record. It lists the summaries first, so that a reader beside the writer has the details
// of each summary.
func (s *Store) list() (err error) {
	s.suffix, s.summaries.suffix = suffix, summarySuffix
	s.summaries.segments, err = listDir(s.Dir, summarySuffix)
	if err != nil {
		return err
	}
	s.segments, err = listDir(s.Dir, suffix)
	return err
}

// prepareLoad sets s.load. Only the trend and retention need all files, and decoding them takes seconds. So a large
// record is loaded while the store already records and answers.
func (s *Store) prepareLoad() {
	files := slices.Concat(s.segments, s.summaries.segments)
	found := s.snapshot()
	s.load = sync.OnceFunc(func() {
		for i, seg := range slices.Concat(found.segments, found.summaries) {
			isDetails := i < len(found.segments)
			if !s.isClosed() && (isDetails || !seg.scanned) {
				s.loadFile(files[i], seg, isDetails)
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, b := range s.early {
			s.trend.note(b)
		}
		s.early, s.loaded = nil, true
	})
	if !s.readOnly && s.size()+s.summaries.size() <= scanAtOnce {
		s.load()
	}
}

// loadFile completes a segment. found is that segment as it was when the store was opened.
func (s *Store) loadFile(into *segment, found segment, isDetails bool) {
	var seen func(*block) error
	if isDetails {
		seen = func(b *block) error {
			if s.isClosed() {
				return fs.ErrClosed
			}
			s.trend.note(b)
			return nil
		}
	}
	size := found.end
	err := found.scan(found.scanned, seen)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case errors.Is(err, fs.ErrClosed), errors.Is(err, fs.ErrNotExist):
	case err != nil:
		into.damage = err.Error()
	case into.end == size && found.end == size, !into.scanned:
		*into = found
	default: // the writer continues it
		into.damage = found.damage
		for o, n := range found.owners {
			into.owners[o] += n
		}
	}
}

func (s *Store) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}
