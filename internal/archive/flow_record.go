package archive

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// FlowRecord is what an archive has of one node's flows. It is a [flows.Recording], and safe for concurrent use. The zero
// FlowRecord is empty.
type FlowRecord struct {
	store   FlowStore
	node    string
	objects []flowObject
}

// OpenFlows lists the archived flows of a node. The record is empty if there are none.
func OpenFlows(ctx context.Context, store FlowStore, node string) (*FlowRecord, error) {
	objects, _, err := listFlows(ctx, store, node)
	return &FlowRecord{store, node, objects}, err
}

// Span returns the period of the record.
func (r *FlowRecord) Span() FlowSpan { return spanOf(r.objects) }

// Before returns the part of the record whose summaries begin before a time. It may end after it.
func (r *FlowRecord) Before(ns int64) *FlowRecord {
	return &FlowRecord{r.store, r.node, slices.DeleteFunc(slices.Clone(r.objects), func(o flowObject) bool { return o.FromNS >= ns })}
}

// Read is like [flows.Store.Read]. A flow that was seen before and after an end of the period counts as a whole.
func (r *FlowRecord) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	sinceNS := max(fromNS, 0) - int64(flows.MaxPause) // the summary before a gap says whether the agent had stopped
	return flows.ReadSummaries(r.summaries(ctx, sinceNS, toNS), fromNS, toNS, flow, gap)
}

// withLate is a [FlowRecord] that also returns the rows with a Count of 0.
type withLate struct{ *FlowRecord }

// Read implements [flows.Recording].
func (r withLate) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	sinceNS := max(fromNS, 0) - int64(flows.MaxPause)
	return flows.ReadSummariesWithLate(r.summaries(ctx, sinceNS, toNS), fromNS, toNS, flow, gap)
}

// Save writes the record into a new directory, which [flows.OpenReadOnly] can open. Its readers report a damaged object.
func (r *FlowRecord) Save(ctx context.Context, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for summary, err := range r.summaries(ctx, 0, math.MaxInt64) {
		var fromNS int64
		var file []byte
		if damaged, ok := errors.AsType[*damagedFlowsError](err); ok {
			fromNS, file, err = damaged.object.FromNS, []byte(damaged.Error()), nil
		} else if err == nil {
			fromNS, _ = summary.Span()
			file, err = summary.Encode()
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, flows.FileName(fromNS)), file, 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// relistings is how often a reader lists again because a writer has merged the objects that it wanted.
const relistings = 3

// summaries yields those that overlap a period. It fetches one batch at a time: no merge joins two batches, so after a
// merge it can begin the batch again.
func (r *FlowRecord) summaries(ctx context.Context, fromNS, toNS int64) iter.Seq2[*flows.Summary, error] {
	return func(yield func(*flows.Summary, error) bool) {
		objects, doneNS, endNS := r.objects, int64(0), r.Span().ToNS
		for tries := 0; ; {
			objects = slices.DeleteFunc(slices.Clone(objects), func(o flowObject) bool {
				outsidePeriod := o.ToNS < fromNS || o.FromNS > toNS
				return outsidePeriod || o.FromNS < doneNS || o.FromNS >= endNS
			})
			if len(objects) == 0 {
				return
			}
			batch := nextBatch(objects)
			data, err := fetchFlows(ctx, r.store, r.node, batch)
			if errors.Is(err, fs.ErrNotExist) && tries < relistings {
				tries++
				objects, _, err = listFlows(ctx, r.store, r.node)
				if err == nil {
					continue
				}
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for i, o := range batch {
				summary, err := o.decode(r.node, data[i])
				if !yield(summary, err) || (err != nil && !errors.Is(err, log.ErrCorrupt)) {
					return
				}
			}
			doneNS, tries = spanOf(batch).ToNS, 0
		}
	}
}

// nextBatch returns the objects of the first day, or of the first hour if that day is too large to be merged.
func nextBatch(objects []flowObject) []flowObject {
	first := groupBy(objects, day)[0]
	var size int64
	for _, o := range first {
		size += o.size
	}
	if size > 2*maxDayBytes {
		return groupBy(first, time.Hour)[0]
	}
	return first
}

// fetchAtOnce is how many objects of a node are fetched at the same time.
const fetchAtOnce = 8

func fetchFlows(ctx context.Context, store FlowStore, node string, objects []flowObject) ([][]byte, error) {
	data := make([][]byte, len(objects))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fetchAtOnce)
	for i, o := range objects {
		g.Go(func() (err error) {
			data[i], err = store.Get(ctx, node, o.name())
			return err
		})
	}
	return data, g.Wait()
}

// FlowOpener returns the function that opens the flows in a store. It returns nil for a nil store.
func FlowOpener(store FlowStore) flows.OpenArchived {
	if store == nil {
		return nil
	}
	return func(ctx context.Context, node string, beforeNS int64) (flows.Archived, error) {
		all, err := OpenFlows(ctx, store, node)
		if err != nil {
			return flows.Archived{}, err
		}
		record := all.Before(beforeNS)
		span := record.Span()
		return flows.Archived{Recording: record, WithLate: withLate{record}, FromNS: span.FromNS, ToNS: span.ToNS, Copied: AreCopies(store)}, nil
	}
}
