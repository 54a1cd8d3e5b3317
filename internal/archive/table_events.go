package archive

import (
	"cmp"
	"context"
	"errors"
	"sort"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/sqltable"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/log"
)

// maxPartBytes is the size of records at which a part ends, before compression.
const maxPartBytes = 32 << 20

// planEvents adds the records of the newest branch that the tables lack.
func (b *batch) planEvents(ctx context.Context, c *catalogue) error {
	b.Branch = c.tip.name()
	pieces := c.pieces()
	written, known := b.Revisions[b.Branch]
	if !known {
		written = c.lineage()[0].first - 1
		for branch, last := range b.Revisions {
			shared, err := c.shared(ctx, b.Branch, branch, last)
			if err != nil {
				return err
			}
			written = max(written, shared)
		}
	}
	var size int64
	for i, p := range pieces {
		if p.until <= written {
			continue
		}
		size += p.raw
		if size >= maxPartBytes || i == len(pieces)-1 {
			b.Parts = append(b.Parts, batchPart{First: written + 1, Last: p.until})
			written, size = p.until, 0
		}
	}
	b.Revisions[b.Branch] = written
	return nil
}

// shared returns the newest revision, at most last, up to which a branch has the same log as an older one. Their names
// tell only the least: a second restore can bring back what the first one has abandoned.
func (c *catalogue) shared(ctx context.Context, branch, older string, last log.Revision) (_ log.Revision, err error) {
	old, ok := parseBranch(older)
	if !ok || !c.choose(branch) {
		return 0, nil
	}
	least := min(last, old.first-1) // unless the older one is an ancestor
	for _, p := range c.lineage() {
		if p.rank == old.rank {
			least = last
		} else if p.compare(old.rank) > 0 {
			least = min(least, p.first-1)
		}
	}
	chainAt := func(branch string, at log.Revision) (chain log.Hash) {
		err = errors.Join(err, c.readBranch(ctx, branch, span{at, at}, func(r log.Record) error {
			chain = r.Chain
			return nil
		}))
		return chain
	}
	more := sort.Search(int(last-least), func(i int) bool {
		at := least + 1 + log.Revision(i)
		chain := chainAt(branch, at)
		return chain.IsZero() || chain != chainAt(older, at)
	})
	return least + log.Revision(more), err
}

// choose makes a branch the tip, if it exists.
func (c *catalogue) choose(branch string) bool {
	b, ok := c.branches[branch]
	if ok {
		c.tip = b
	}
	return ok
}

var errSpanRead = errors.New("all records were read")

// readBranch calls fn for those records of a branch's log that an intact object has. It changes the tip.
func (c *catalogue) readBranch(ctx context.Context, branch string, s span, fn func(log.Record) error) error {
	if !c.choose(branch) {
		return nil
	}
	err := c.each(ctx, s.first, func(got *content, start int) error {
		for _, r := range got.records[start:] {
			if r.Revision > s.last {
				return errSpanRead
			}
			if err := fn(r); err != nil {
				return err
			}
		}
		return nil
	})
	if errors.Is(err, errSpanRead) {
		return nil
	}
	return err
}

// writeEvents adds the events of a part, and reports whether the archive has all of them.
func (b *batch) writeEvents(ctx context.Context, c *catalogue, s span, p *past.Past, to *sqltable.Writer) (all bool, err error) {
	err = c.readBranch(ctx, b.Branch, s, func(r log.Record) error {
		m, err := subscription.Complete(ctx, statesBefore{p, r}, r)
		if err != nil {
			return err
		}
		return to.AddEvent(m)
	})
	if err != nil {
		return false, err
	}
	return to.EventRows() == int(s.last-s.first+1), to.CoverEvents(uint64(s.first), uint64(s.last), false, b.PlannedNS)
}

// statesBefore has the node's own states, if its log has a record of the archive.
type statesBefore struct {
	past   *past.Past
	record log.Record
}

func (s statesBefore) View(ctx context.Context, at log.Revision) (fsm.View, error) {
	chain, err := s.past.ChainAt(ctx, s.record.Revision)
	if err != nil || chain != s.record.Chain {
		return fsm.View{}, cmp.Or(err, errors.New("the node's log has another record"))
	}
	return s.past.View(ctx, at)
}
