package history

import (
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log"
)

// ErrNotFetched is in the error of a read if the node lacks the record, but expects it from another node. A later read
// may succeed. The error also wraps log.ErrCorrupt or log.ErrCompacted, so that callers can work around the record.
var ErrNotFetched = errors.New("this node has not yet fetched it from other nodes; try again, or ask another node")

// expectation says which missing records somebody is fetching.
type expectation struct {
	gaps  bool         // gaps that Insert can fill are awaited, if they end after tried
	tried log.Revision // no other node had the missing records up to here
	older bool         // the records before the first one are awaited
}

// AwaitGaps tells the history that somebody fetches the records of its gaps, and has failed to get those up to a
// revision. Later gaps are then Awaited, and earlier ones Lost. Without this call, all are Lost.
func (h *History) AwaitGaps(after log.Revision) {
	h.mu.Lock()
	var given []Lost
	for _, l := range h.lost {
		if h.awaitedLocked(l) && l.Last <= after {
			given = append(given, l)
		}
	}
	h.expect.gaps, h.expect.tried = true, after
	h.mu.Unlock()
	for _, l := range given {
		h.logLost(l)
	}
}

// AwaitOlder says whether somebody is fetching the records before the first one.
func (h *History) AwaitOlder(yes bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expect.older = yes
}

// Awaited returns the ranges that are being fetched, sorted. The error of each wraps ErrNotFetched.
func (h *History) Awaited() (all []Lost) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	add := func(first, last log.Revision, cause error) {
		all = append(all, Lost{first, last, &notFetchedError{first, last, cause}})
	}
	if h.expect.older && len(h.segments) > 0 && h.segments[0].first > 1 {
		add(1, h.segments[0].first-1, log.ErrCompacted)
	}
	for _, l := range h.lost {
		if h.awaitedLocked(l) {
			add(l.First, l.Last, l.Err)
		}
	}
	return all
}

func (h *History) awaitedLocked(l Lost) bool {
	if !h.expect.gaps || l.Last <= h.expect.tried {
		return false
	}
	skipping := l.Last > h.lastLocked() // Skip has not made the next segment yet
	return skipping || slices.ContainsFunc(h.segments, func(s *segment) bool { return s.first == l.Last+1 })
}

// notFetched returns the error for a revision that is awaited, or nil.
func (h *History) notFetched(revision log.Revision) error {
	for _, l := range h.Awaited() {
		if l.First <= revision && revision <= l.Last {
			return l.Err
		}
	}
	return nil
}

type notFetchedError struct {
	first, last log.Revision
	cause       error // what a read returns if the records never come
}

func (e *notFetchedError) Error() string {
	return fmt.Sprintf("the history from revision %d to %d: %v", e.first, e.last, ErrNotFetched)
}

func (e *notFetchedError) Unwrap() []error { return []error{ErrNotFetched, e.cause} }
