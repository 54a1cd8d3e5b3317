package archive

import (
	"context"
	"maps"
	"slices"
	"time"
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
		mayWait := end == len(objects) && end-i < mergeCount // the run is short, and can still grow
		if raw >= 2*first.raw && end > i+1 && !mayWait {
			return objects[i:end]
		}
	}
	return nil
}

// tidy deletes what the tip no longer needs, and merges small objects. listed is the tip as the listing has shown it.
// In a store that deletes nothing, a merge would only add bytes.
func (w *Writer) tidy(ctx context.Context, c *catalogue, listed *branch) error {
	if w.remover.deniedSince(time.Now().Add(-keptFor)) {
		return nil
	}
	if done, err := w.removeUnneeded(ctx, c, listed); !done {
		return err
	}
	return w.merge(ctx, listed)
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

// removeUnneeded deletes the objects of a branch whose records are also in other objects, which it has read. done says
// that none is left.
func (w *Writer) removeUnneeded(ctx context.Context, c *catalogue, b *branch) (done bool, err error) {
	needed, isNeeded := b.needed(), map[object]bool{}
	for _, o := range needed {
		isNeeded[o] = true
	}
	unneeded := slices.DeleteFunc(slices.Clone(b.records), func(o object) bool { return isNeeded[o] })
	for _, o := range slices.AppendSeq(slices.Clone(c.incomplete), maps.Keys(c.bad)) {
		recordsReplaced := o.kind == kindRecords && b.has(o)
		checkpointReplaced := o.kind == kindCheckpoint &&
			slices.ContainsFunc(b.checkpoints, func(other object) bool { return other.last >= o.last })
		if o.branch != b.name() || (!recordsReplaced && !checkpointReplaced) {
			continue
		}
		// This round may have written the object again.
		if !slices.Contains(c.tip.records, o) && !slices.Contains(c.tip.checkpoints, o) {
			unneeded = append(unneeded, o)
		}
	}
	for _, o := range unneeded[:min(len(unneeded), removeAtOnce)] {
		for _, other := range needed {
			overlaps := other.first <= o.last && o.first <= other.last
			if o.kind == kindRecords && overlaps && w.findings[other].readAt.IsZero() {
				if intact, err := w.read(ctx, c, other); !intact {
					return false, err
				}
			}
		}
		if kept, err := w.remover.remove(ctx, w.Archive, o.key(), time.Now()); kept || err != nil {
			return false, err
		}
	}
	return len(unneeded) <= removeAtOnce, nil
}
