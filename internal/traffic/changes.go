package traffic

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Records gives access to the log.
type Records interface {
	First() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// Changes finds the applied events in a range of revisions. It remembers one byte for each record that
// the log still has, so it reads each part of the log only once. It is safe for concurrent use.
type Changes struct {
	Log Records

	mu    sync.Mutex
	first log.Revision
	kinds []uint8 // of the records from first on; 0 for a rejected one
}

// tableOf has, for each kind of event, the table of the state that it is about.
var tableOf = func() (byKind [math.MaxUint8 + 1]*fsm.Table) {
	for _, t := range fsm.Tables() {
		for _, kind := range t.Events {
			byKind[kind] = t
		}
	}
	return byKind
}()

// Between returns the applied changes of policies in a range of revisions, both ends inclusive.
func (c *Changes) Between(ctx context.Context, first, last log.Revision) (found []log.Revision, err error) {
	policies, restores := tableOf[log.KindPolicySet], tableOf[log.KindSnapshotRestored]
	err = c.Each(ctx, first, last, func(revision log.Revision, t *fsm.Table) {
		if t == policies || t == restores {
			found = append(found, revision)
		}
	})
	slices.Reverse(found)
	return found, err
}

// Each calls fn for each applied event in a range of revisions, both ends inclusive, the newest
// first. t is the table that the event is about. fn must not call c.
func (c *Changes) Each(ctx context.Context, first, last log.Revision, fn func(revision log.Revision, t *fsm.Table)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	kept := max(c.Log.First(), 1)
	if first = max(first, kept); first > last {
		return nil
	}
	if len(c.kinds) == 0 || first > c.end() || last < c.first-1 {
		c.first, c.kinds = first, nil
	}
	if c.first < kept {
		c.first, c.kinds = kept, c.kinds[kept-c.first:]
	}
	earlier, err := c.read(ctx, first, c.first-1)
	if err != nil {
		return err
	}
	if first < c.first {
		c.first, c.kinds = first, append(padded(earlier, c.first-first), c.kinds...)
	}
	later, err := c.read(ctx, c.end(), last)
	if err != nil {
		return err
	}
	c.kinds = append(c.kinds, later...)
	for revision := min(last, c.end()-1); revision >= first; revision-- {
		if t := tableOf[c.kinds[revision-c.first]]; t != nil {
			fn(revision, t)
		}
	}
	return nil
}

// end returns the revision after the last one that was read.
func (c *Changes) end() log.Revision { return c.first + log.Revision(len(c.kinds)) }

// read returns the kinds of a range of revisions, as far as the log has them.
func (c *Changes) read(ctx context.Context, first, last log.Revision) (kinds []uint8, err error) {
	if first > last {
		return nil, nil
	}
	err = c.Log.Read(ctx, first, last, func(r log.Record) error {
		kinds = padded(kinds, r.Revision-first+1)
		if r.Outcome == log.OutcomeApplied {
			kinds[r.Revision-first] = uint8(log.PeekKind(r.Event))
		}
		return nil
	})
	return kinds, err
}

func padded(kinds []uint8, length log.Revision) []uint8 {
	return append(kinds, make([]uint8, int(length)-len(kinds))...)
}
