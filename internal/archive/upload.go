package archive

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// fullObject is the size before compression at which an object takes no more records.
const fullObject = 16 << 20

var errFull = errors.New("the object is full")

// copyRecords writes one object for each range up to last that a branch lacks and the node has, the newest first.
func (w *Writer) copyRecords(ctx context.Context, b *branch, last log.Revision, head *witness.Head) (more bool, err error) {
	for _, gap := range slices.Backward(b.missing(last)) {
		s, err := w.readable(ctx, gap)
		failsAtEnd := err != nil && gap.last == last && last > b.last()
		if failsAtEnd && b.rank == rankOf(w.View()) {
			return false, err
		}
		if err != nil || s.first > s.last {
			continue // the status names the gap
		}
		// Records that continue no others begin with a state, so that they can be replayed.
		if s.first > 1 && (s.first == b.first || s.first > gap.first) {
			if err := w.writeCheckpoint(ctx, b, s.first-1); err != nil {
				return false, err
			}
		}
		o, err := w.writeRecords(ctx, b, s, head)
		if err != nil {
			return false, err
		}
		b.add(o)
		more, head = more || o.last < s.last, nil
	}
	return more, nil
}

// upload writes an object. It may replace a damaged one with the same name, so the next round reads it.
func (w *Writer) upload(ctx context.Context, o object, raw []byte) (object, error) {
	o, err := w.Archive.upload(ctx, o, raw)
	if err == nil {
		delete(w.findings, o)
	}
	return o, err
}

// copyHistory writes what the tip and the branches before it lack of the node's history, the newest first.
func (w *Writer) copyHistory(ctx context.Context, c *catalogue) (more bool, err error) {
	parts := c.lineage()
	if oldest, first := parts[0], w.Past.Oldest()+1; oldest.parent != 0 && first < oldest.first && c.after == "" {
		// The branch before it was deleted as a whole, and only its ID is known. It gets the lowest rank.
		parts = slices.Insert(parts, 0, archivePart{&branch{first: first, id: oldest.parent}, oldest.first - 1})
	}
	for _, p := range slices.Backward(parts) {
		if p.branch != c.tip {
			c.branches[p.name()] = p.branch
			more, err = w.copyRecords(ctx, p.branch, p.until, nil)
			if more || err != nil {
				return more, err
			}
		}
		more, err = w.copyCheckpoint(ctx, c, p)
		if more || err != nil {
			return more, err
		}
	}
	return false, nil
}

// secureStart writes a checkpoint of the tip's last revision, if no cluster could start without it, or only slowly.
func (w *Writer) secureStart(ctx context.Context, c *catalogue) error {
	if objects, err := c.start(); (err == nil && len(objects) <= maxStartObjects) || len(c.tip.records) == 0 {
		return nil
	}
	return w.writeCheckpoint(ctx, c.tip, c.tip.last())
}

// readable shortens a span, so that it begins where the node has the record and the state before it.
func (w *Writer) readable(ctx context.Context, s span) (span, error) {
	for s.first = max(s.first, w.Past.Oldest()+1); s.first <= s.last; {
		_, err := w.Past.Record(ctx, s.first)
		checkpoints := w.Past.Checkpoints.Checkpoints()
		next, _ := slices.BinarySearch(checkpoints, s.first)
		if !errors.Is(err, log.ErrCorrupt) || next == len(checkpoints) {
			return s, err
		}
		s.first = checkpoints[next] + 1
	}
	return s, nil
}

// writeRecords writes an object with the records of a span. It ends early when it is full, or at a damaged record.
func (w *Writer) writeRecords(ctx context.Context, b *branch, s span, head *witness.Head) (o object, err error) {
	h := header{Cluster: w.Past.Cluster, Node: w.Node}
	h.Before, err = w.chainAt(ctx, s.first-1)
	if err != nil {
		return o, err
	}
	o = object{branch: b.name(), first: s.first, kind: kindRecords}
	var records []byte
	err = w.Past.Read(ctx, s.first, s.last, func(r log.Record) error {
		if len(records) >= fullObject {
			return errFull
		}
		records, o.last, o.chain = appendRecord(records, r), r.Revision, short(r.Chain)
		return nil
	})
	endsAtDamage := o.last != 0 && errors.Is(err, log.ErrCorrupt)
	if err != nil && !errors.Is(err, errFull) && !endsAtDamage {
		return o, err
	}
	if head != nil && head.Revision <= o.last {
		h.Head = head.String()
	}
	line, err := json.Marshal(h)
	if err != nil {
		return o, err
	}
	return w.upload(ctx, o, slices.Concat(line, []byte("\n"), records))
}

// copyCheckpoint copies the node's oldest checkpoint for which a branch has neither that one, nor one before the node's
// next. Nodes have their checkpoints at different revisions. It also writes damaged checkpoints again.
func (w *Writer) copyCheckpoint(ctx context.Context, c *catalogue, p archivePart) (more bool, err error) {
	from, oldest := max(p.first-1, p.listedFrom), w.Past.Oldest()
	own := slices.DeleteFunc(w.Past.Checkpoints.Checkpoints(), func(at log.Revision) bool { return at < max(from, oldest) || at > p.until })
	var due []log.Revision
	for i, at := range own {
		if !slices.ContainsFunc(p.checkpoints, func(o object) bool {
			laterInPart := at > p.first-1 && at < o.last && o.last <= p.until
			beforeNext := i+1 == len(own) || o.last < own[i+1]
			return o.last == at || (laterInPart && beforeNext)
		}) {
			due = append(due, at)
		}
	}
	for o := range c.bad {
		ofPart := o.kind == kindCheckpoint && o.branch == p.name()
		inRange := oldest <= o.last && o.last <= p.until
		if ofPart && inRange && !p.hasCheckpoint(o.last) {
			due = append(due, o.last)
		}
	}
	if len(due) == 0 {
		return false, nil
	}
	return len(due) > 1, w.writeCheckpoint(ctx, p.branch, due[0])
}

// writeCheckpoint writes the state at a revision, unless the branch has it.
func (w *Writer) writeCheckpoint(ctx context.Context, b *branch, at log.Revision) error {
	if b.hasCheckpoint(at) {
		return nil
	}
	view, err := w.Past.ViewOnce(ctx, at) // this checks the node's file, and does without a damaged one
	if err != nil {
		return err
	}
	var raw bytes.Buffer
	if err := view.WriteSnapshot(&raw); err != nil {
		return err
	}
	o, err := w.upload(ctx, object{branch: b.name(), first: at, last: at, chain: short(view.Chain()), kind: kindCheckpoint}, raw.Bytes())
	if err == nil {
		b.add(o)
	}
	return err
}
