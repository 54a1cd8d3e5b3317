package archive

import (
	"context"
	"slices"
)

// mergeCount is how many small objects must be there before they are merged.
const mergeCount = 8

// toMerge returns neighbours that should become one object, or nil. The first is at most as large as the others
// together. So a record is written again only a few times, and few objects are much smaller than a full one.
func toMerge(objects []object) []object {
	for i, first := range objects {
		end, raw := i+1, first.raw
		for ; end < len(objects) && objects[end].first <= objects[end-1].last+1 && raw+objects[end].raw <= fullObject; end++ {
			raw += objects[end].raw
		}
		if canGrow := end == len(objects); raw >= 2*first.raw && end > i+1 && (!canGrow || end-i >= mergeCount) {
			return objects[i:end]
		}
	}
	return nil
}

// merge writes the records of some small objects again as one, from the node's log. It keeps their newest head.
func (w *Writer) merge(ctx context.Context, b *branch) error {
	oldest := w.Past.Oldest()
	parts := toMerge(slices.DeleteFunc(b.needed(), func(o object) bool { return o.first <= oldest }))
	if parts == nil {
		return nil
	}
	head, err := newestHead(ctx, w.Archive, parts)
	if err != nil {
		return ignoreMissing(err) // another writer has merged them
	}
	_, err = w.writeRecords(ctx, b, span{parts[0].first, parts[len(parts)-1].last}, head)
	return err
}

// removeAtOnce limits the deletions of one round, so that they do not delay the next records.
const removeAtOnce = 4 * mergeCount

// removeUnneeded deletes the objects of a branch whose records are also in other, complete objects.
func (w *Writer) removeUnneeded(ctx context.Context, c *catalogue, b *branch) error {
	needed := map[object]bool{}
	for _, o := range b.needed() {
		needed[o] = true
	}
	unneeded := slices.DeleteFunc(slices.Clone(b.records), func(o object) bool { return needed[o] })
	for _, o := range c.incomplete {
		replaced := o.kind == kindRecords && b.has(o) ||
			o.kind == kindCheckpoint && slices.ContainsFunc(b.checkpoints, func(other object) bool { return other.last >= o.last })
		if o.branch == b.name() && replaced {
			unneeded = append(unneeded, o)
		}
	}
	for _, o := range unneeded[:min(len(unneeded), removeAtOnce)] {
		if err := w.Archive.remove(ctx, o.key()); err != nil {
			return err
		}
	}
	return nil
}
