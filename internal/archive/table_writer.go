package archive

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/sqltable"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// Times in intervals of the [Writer].
const (
	// batchRounds is the time between two batches: an hour by default.
	batchRounds = 360
	// graceRounds is how long a batch waits for the last summaries of its hour.
	graceRounds = 72
	// tableRounds is the pause between two rounds. By default it is longer than a request may take.
	tableRounds = 6
)

// TableWriter converts the archive's records and summaries to Parquet tables, while its node leads. It reads only the
// archive, so any voter can finish the work of another one, and several may run at the same time.
type TableWriter struct {
	log   *Writer
	flows *FlowFolder // nil: the archive gets no flows
	now   func() time.Time

	newest    *batch // that a round has seen
	partsDone int    // of newest

	mu     sync.Mutex
	status tableStatus
}

type tableStatus struct {
	written      *batch    // the newest one that is known to be done
	writtenAt    time.Time // when this node learned that, or started
	err          error     // of the last round
	failingSince time.Time
}

// NewTableWriter returns the writer for the archive of w. flows may be nil. Otherwise it must not be in use yet.
func NewTableWriter(w *Writer, flows *FlowFolder) *TableWriter {
	t := &TableWriter{log: w, flows: flows, now: time.Now, newest: new(batch)}
	t.status = tableStatus{written: new(batch), writtenAt: t.now()}
	if flows != nil {
		flows.tables = t
	}
	return t
}

func (w *TableWriter) period() time.Duration { return batchRounds * w.log.Interval }

// Run works until ctx ends.
func (w *TableWriter) Run(ctx context.Context) {
	for pause := w.log.Interval; timing.Sleep(ctx, pause); pause = tableRounds * w.log.Interval {
		if err := w.round(ctx); ctx.Err() == nil {
			w.noteResult(err)
		}
	}
}

// round finishes the newest batch, or plans the next one. A plan counts only when a later round has seen it again. So
// two writers agree on one plan even if the store lets the slower one replace it.
func (w *TableWriter) round(ctx context.Context) error {
	b, err := w.log.Archive.newestBatch(ctx, w.newest)
	if err != nil {
		return err
	}
	settled := b.Number == w.newest.Number && b.PlannedNS == w.newest.PlannedNS
	if !settled {
		w.partsDone = 0
	}
	w.noteBatch(b)
	switch {
	case !w.log.Leads() || w.log.Admitted() != nil: // the check of the log reports that
		return nil
	case b.done:
		return w.plan(ctx, b)
	case settled:
		return w.finish(ctx, b)
	}
	return nil
}

// plan proposes the next batch, if it is due.
func (w *TableWriter) plan(ctx context.Context, previous *batch) error {
	now := w.now()
	b := &batch{
		Number:    previous.Number + 1,
		PlannedNS: now.UnixNano(),
		CutNS:     now.Add(-graceRounds * w.log.Interval).Truncate(w.period()).UnixNano(),
		Revisions: map[string]log.Revision{},
		FlowsNS:   map[string]int64{},
	}
	// A cut far in the future comes from a wrong clock, and must not stop the tables.
	if b.CutNS <= previous.CutNS && previous.CutNS <= b.CutNS+int64(w.period()) {
		return nil
	}
	c, err := w.log.Archive.list(ctx, "")
	if err != nil || c.tip == nil {
		return err
	}
	maps.Copy(b.Revisions, previous.Revisions)
	if err := b.planEvents(ctx, c); err != nil {
		return err
	}
	if w.flows == nil {
		b.FlowsNS = previous.FlowsNS
	} else if err := b.planFlows(ctx, w.flows, previous); err != nil {
		return err
	}
	b.Parts = append(b.Parts, batchPart{Late: w.lateNodes(b, cmp.Or(previous.CutNS, b.CutNS))})
	if err := w.log.Archive.propose(ctx, b); err != nil {
		return err
	}
	w.partsDone = 0
	w.noteBatch(b)
	return nil
}

// lateNodes returns the members whose flows do not reach the cut.
func (w *TableWriter) lateNodes(b *batch, sinceNS int64) (late []nodeSpan) {
	for n := range recorded.Members(w.log.View()) {
		fromNS := cmp.Or(b.FlowsNS[n.Name], sinceNS)
		if !n.Left && fromNS < b.CutNS {
			late = append(late, nodeSpan{n.Name, fromNS, b.CutNS})
		}
	}
	return late
}

// finish writes the files of a batch that do not exist yet.
func (w *TableWriter) finish(ctx context.Context, b *batch) error {
	listLog := sync.OnceValues(func() (*catalogue, error) { return w.log.Archive.list(ctx, "") })
	for ; w.partsDone < len(b.Parts); w.partsDone++ {
		if err := w.writePart(ctx, b, w.partsDone, listLog); err != nil {
			return err
		}
	}
	if _, err := w.log.Archive.beside(batchRoot).createFirst(ctx, durable.Name(b.Number, doneSuffix), []byte("\n")); err != nil {
		return err
	}
	b.done = true
	w.noteBatch(b)
	return nil
}

// tableFile is a file that waits in memory until its whole part is converted.
type tableFile struct {
	bytes.Buffer
	place sqltable.File
}

func (*tableFile) Close() error { return nil }

func (w *TableWriter) writePart(ctx context.Context, b *batch, index int, listLog func() (*catalogue, error)) error {
	files := map[string][]*tableFile{} // by table
	rows := sqltable.NewWriter(func(place sqltable.File) (io.WriteCloser, error) {
		f := &tableFile{place: place}
		files[place.Table] = append(files[place.Table], f)
		return f, nil
	})
	if err := w.convert(ctx, b, b.Parts[index], listLog, rows); err != nil {
		return err
	}
	if b.Number == 1 && index == 0 {
		if err := rows.CreateEmpty(b.PlannedNS); err != nil {
			return err
		}
	}
	if err := rows.Close(); err != nil {
		return err
	}
	tables := w.log.Archive.beside(tableRoot)
	for _, table := range sqltable.Tables {
		for _, f := range files[table] {
			key := f.place.Path(w.log.View().Cluster(), b.filePrefix(index))
			there, err := tables.createFirst(ctx, key, f.Bytes())
			if err == nil && !sqltable.Whole(there) { // some servers keep a broken upload
				err = tables.create(ctx, key, f.Bytes())
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *TableWriter) convert(ctx context.Context, b *batch, p batchPart, listLog func() (*catalogue, error), to *sqltable.Writer) error {
	for _, s := range p.Flows {
		if err := writeFlows(ctx, w.log.Archive.Flows(), s, to); err != nil {
			return err
		}
	}
	for _, s := range p.Late {
		if err := to.CoverUnanswered(sqltable.Period(s), "the archive had no summary of this time yet"); err != nil {
			return err
		}
	}
	if p.First == 0 {
		return nil
	}
	c, err := listLog()
	if err != nil {
		return err
	}
	revisions := span{p.First, p.Last}
	all, err := b.writeEvents(ctx, c, revisions, w.log.Past, to)
	if err == nil && !all && w.now().Sub(time.Unix(0, b.PlannedNS)).Abs() < w.period() {
		return fmt.Errorf("the archive lacks some of the %s; the tables wait %s for their repair", revisions, w.period())
	}
	return err
}
