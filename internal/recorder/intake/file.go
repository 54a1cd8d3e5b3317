package intake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
)

// blockTime is the period of one block of the record.
const blockTime = 5 * time.Second

// Files reads the output of `hubble observe -o jsonpb` into a flow record that does not run yet.
type Files struct {
	Log     Log
	Cluster string
	Past    *past.Past
	Store   *flows.Store
	// Marks is a folder that remembers which files were read.
	Marks string
	// MeshName is as in [Relay].
	MeshName func() string

	in      *intake
	first   fsm.View // the first one with the whole cluster; it judges older flows
	view    fsm.View // the last one that a flow needed
	untilNS int64    // when the next one begins
	endNS   int64    // of the record before the files
	fromNS  int64    // of the current block; 0: nothing has been read
	clockNS int64    // the newest time of a flow
}

// Read reads some files side by side, in the order of time. It returns a sentence for each.
func (x *Files) Read(ctx context.Context, paths []string) (reports []string, err error) {
	names := newNames(x.Log, x.Cluster)
	x.in, x.first, x.endNS = newIntake(x.Store.Observe, x.viewsAt, names), x.Log.View(), x.Store.Stats().ToNS
	x.in.meshName = x.MeshName
	if listed, err := x.Past.View(ctx, max(x.first.StreamRevision("note/"+epoch.NoteListed), x.Past.Oldest())); err == nil {
		x.first = listed
	}
	var all []*flowFile
	for _, path := range paths {
		f, err := openFlowFile(path, x.Marks)
		if err != nil {
			return nil, fmt.Errorf("hubble-file: %w", err)
		}
		defer f.file.Close()
		all = append(all, f)
	}
	if err := x.merge(ctx, all); err != nil {
		return nil, fmt.Errorf("hubble-file: %w", err)
	}
	x.in.record(ctx, x.clockNS) // these have waited for a reply, and the rest has not
	x.in.finish(ctx)
	err = errors.Join(x.endBlock(), names.write(ctx))
	for _, f := range all {
		reports = append(reports, f.String())
		if f.flows+f.covered == 0 && f.bad.count > 0 {
			err = errors.Join(err, fmt.Errorf("hubble-file: %s", f))
		}
		if err == nil && (f.flows > 0 || f.covered == 0) {
			err = f.mark()
		}
	}
	if drops := x.in.describeDrops(); drops != "" && len(reports) > 0 {
		reports[len(reports)-1] += drops
	}
	return reports, err
}

func (x *Files) merge(ctx context.Context, all []*flowFile) error {
	for _, f := range all {
		if err := f.advance(); err != nil {
			return err
		}
	}
	open := slices.Clone(all)
	for ctx.Err() == nil {
		for _, f := range open {
			if !f.known {
				x.Store.Overflow(f.lost)
			}
			f.lost = 0
		}
		open = slices.DeleteFunc(open, func(f *flowFile) bool { return f.next == nil })
		if len(open) == 0 {
			return nil
		}
		f := slices.MinFunc(open, func(a, b *flowFile) int { return cmp.Compare(a.nextNS, b.nextNS) })
		x.take(f)
		if err := f.advance(); err != nil {
			return err
		}
		if x.clockNS-x.fromNS >= int64(blockTime) {
			x.in.record(ctx, x.clockNS)
			if err := x.endBlock(); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// take takes the next flow of a file. The record cannot take one before its end. That is a loss, unless it has that file.
func (x *Files) take(f *flowFile) {
	if f.nextNS <= x.endNS {
		f.covered++
		if f.known {
			return
		}
		f.lost++
	} else {
		f.known = false
		if err := x.in.add(f.next, max(x.clockNS, f.nextNS)); err != nil {
			f.noteBad(err)
			return
		}
		f.flows++
		if f.nextNS < x.first.TimeNS() {
			f.early++
		}
	}
	x.clockNS = max(x.clockNS, f.nextNS, x.endNS)
	if x.fromNS == 0 {
		x.fromNS = x.clockNS
	}
}

func (x *Files) endBlock() error {
	if x.fromNS == 0 {
		return nil
	}
	x.clockNS = max(x.clockNS, x.fromNS+1) // an empty period has no lost events
	err := x.Store.Backfill(x.fromNS, x.clockNS)
	x.fromNS = x.clockNS
	return err
}

// viewsAt is for an intake.
func (x *Files) viewsAt(ctx context.Context, ns int64) []fsm.View {
	if ns < x.view.TimeNS() || ns >= x.untilNS {
		x.view, x.untilNS = x.first, x.first.TimeNS()
		if ns > x.first.TimeNS() {
			x.findView(ctx, ns)
		}
	}
	return []fsm.View{x.view, x.Log.View()}
}

// findView keeps x.view if the log has lost the state at a time.
func (x *Files) findView(ctx context.Context, ns int64) {
	moment, err := x.Past.Resolve(ctx, time.Unix(0, ns).UTC().Format(time.RFC3339Nano))
	if err != nil {
		return
	}
	view, err := x.Past.View(ctx, moment.Revision)
	if err != nil {
		return
	}
	x.view, x.untilNS = view, math.MaxInt64
	if next, err := x.Past.Record(ctx, moment.Revision+1); err == nil {
		x.untilNS = next.TimeNS
	}
}
