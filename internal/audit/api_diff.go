package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// Parts of a diff.
const (
	partEvents = "events"
	partState  = "state"
	partTables = "tables"
)

var diffParts = []string{partEvents, partState, partTables}

// Diff implements AuditService.
func (s *APIService) Diff(ctx context.Context, req *connect.Request[varvev1.AuditDiffRequest], stream *connect.ServerStream[varvev1.AuditDiffResponse]) error {
	if err := checkDiff(req.Msg); err != nil {
		return err
	}
	if req.Msg.From == "" {
		return apierr.Invalid("from: empty; give a revision, a time or how long ago")
	}
	from, err := s.States.At(ctx, req.Msg.From)
	if err != nil {
		return fieldOf("from", err)
	}
	to, err := s.States.At(ctx, cmp.Or(req.Msg.To, "now"))
	if err != nil {
		return fieldOf("to", err)
	}
	if from.View.Revision() > to.View.Revision() {
		return apierr.Invalid("from: revision %d is after revision %d of to", from.View.Revision(), to.View.Revision())
	}
	d := &differ{auditor: s.Auditor, past: s.Past, req: req.Msg, stream: stream, from: from, to: to, node: cmp.Or(req.Msg.Node, s.Node), counts: map[countKey]*varvev1.AuditDiffCount{}}
	return apierr.FromStream(d.run(ctx))
}

// fieldOf adds the name of a request's field to an error.
func fieldOf(field string, err error) error {
	return connect.NewError(connect.CodeOf(err), fmt.Errorf("%s: %s", field, apierr.Message(err)))
}

func checkDiff(req *varvev1.AuditDiffRequest) error {
	for i, p := range req.Parts {
		if !slices.Contains(diffParts, p) {
			return apierr.Invalid("parts[%d]: %q is not one of %v", i, p, diffParts)
		}
	}
	for i, k := range req.Kinds {
		if _, err := log.ParseKind(k); err != nil && !slices.Contains(restore.StateKinds(), k) {
			return apierr.Invalid("kinds[%d]: %q is neither a kind of event, such as policy-set, nor one of %v", i, k, restore.StateKinds())
		}
	}
	for i, m := range req.Maps {
		if !slices.Contains(reconcile.BPFMapNames, m) {
			return apierr.Invalid("maps[%d]: %q is not one of %v", i, m, reconcile.BPFMapNames)
		}
	}
	return nil
}

type countKey struct{ part, kind string }

// differ sends a diff, part by part.
type differ struct {
	auditor  *Auditor
	past     *past.Past
	req      *varvev1.AuditDiffRequest
	stream   *connect.ServerStream[varvev1.AuditDiffResponse]
	from, to *states.State
	node     string
	counts   map[countKey]*varvev1.AuditDiffCount
}

func (d *differ) run(ctx context.Context) error {
	span := &varvev1.AuditSpan{From: d.from.At, To: d.to.At, Node: d.node}
	if err := d.stream.Send(&varvev1.AuditDiffResponse{Part: &varvev1.AuditDiffResponse_Span{Span: span}}); err != nil {
		return err
	}
	if d.has(partEvents) {
		if err := d.auditor.EventsBetween(ctx, d.from.View.Revision(), d.to.View.Revision(), d.event); err != nil {
			return apierr.FromPast(ctx, err)
		}
	}
	if d.has(partState) {
		if err := d.state(); err != nil {
			return err
		}
	}
	if d.has(partTables) {
		if err := d.tables(ctx); err != nil {
			return err
		}
	}
	return d.sendCounts()
}

// has returns whether the request wants a part. A filter by kind or map implies its part.
func (d *differ) has(part string) bool {
	if len(d.req.Parts) > 0 {
		return slices.Contains(d.req.Parts, part)
	}
	if len(d.req.Maps) == 0 && len(d.req.Kinds) == 0 {
		return true
	}
	return part == partTables && len(d.req.Maps) > 0 || part != partTables && len(d.req.Kinds) > 0
}

// count counts a change, and returns whether to send it.
func (d *differ) count(part, kind string, was, is bool) bool {
	key := countKey{part, kind}
	c, ok := d.counts[key]
	if !ok {
		c = &varvev1.AuditDiffCount{Part: part, Kind: kind}
		d.counts[key] = c
	}
	switch {
	case was && is:
		c.Changed++
	case was:
		c.Removed++
	default:
		c.Added++
	}
	return d.req.Limit == 0 || c.Added+c.Changed+c.Removed <= d.req.Limit
}

func (d *differ) event(e Event) error {
	if len(d.req.Kinds) > 0 && !slices.Contains(d.req.Kinds, e.Kind.String()) || !d.count(partEvents, e.Kind.String(), false, true) {
		return nil
	}
	return d.stream.Send(&varvev1.AuditDiffResponse{Part: &varvev1.AuditDiffResponse_Event{Event: EventProto(&e)}})
}

// state sends the rows of the state that differ. Notes and bookkeeping are sent only if the request names their kinds.
func (d *differ) state() error {
	tables := fsm.ObjectTables()
	if len(d.req.Kinds) > 0 {
		tables = slices.DeleteFunc(fsm.Tables(), func(t *fsm.Table) bool { return !slices.Contains(d.req.Kinds, t.Kind) })
	}
	for row := range fsm.Diff(d.from.View, d.to.View, tables) {
		if !d.count(partState, row.Table.Kind, row.Was != nil, row.Is != nil) {
			continue
		}
		change := restore.ChangeMessage(row, d.from.View, d.to.View)
		if err := d.stream.Send(&varvev1.AuditDiffResponse{Part: &varvev1.AuditDiffResponse_State{State: change}}); err != nil {
			return err
		}
	}
	return nil
}

// tables sends the changes in the node's tables. If the node was not in the cluster at one of the two
// moments, its tables were empty then.
func (d *differ) tables(ctx context.Context) error {
	was, err := d.tablesOf(ctx, d.from)
	if err != nil {
		return err
	}
	is, err := d.tablesOf(ctx, d.to)
	if err != nil {
		return err
	}
	if was == nil && is == nil {
		if d.req.Node != "" {
			return apierr.NotFound("node: %q was not in the cluster, neither at revision %d nor at %d", d.node, d.from.View.Revision(), d.to.View.Revision())
		}
		return nil
	}
	if was == nil {
		was = &projections.Tables{}
	}
	if is == nil {
		is = &projections.Tables{}
	}
	wasLegend, isLegend := reconcile.NewLegend(d.from.View, was, d.node), reconcile.NewLegend(d.to.View, is, d.node)
	for i, table := range reconcile.BPFMapNames {
		if len(d.req.Maps) > 0 && !slices.Contains(d.req.Maps, table) {
			continue
		}
		err := reconcile.BPFMaps[i].Diff(wasLegend, isLegend, func(was, is *projections.RowText) error {
			if !d.count(partTables, table, was != nil, is != nil) {
				return nil
			}
			return d.stream.Send(&varvev1.AuditDiffResponse{Part: &varvev1.AuditDiffResponse_Row{Row: reconcile.RowChange(table, was, is)}})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *differ) tablesOf(ctx context.Context, c *states.State) (*projections.Tables, error) {
	t, err := d.past.Tables(ctx, c.View.Revision(), d.node)
	if errors.Is(err, projections.ErrUnknownNode) {
		return nil, nil
	}
	return t, apierr.FromPast(ctx, err)
}

func (d *differ) sendCounts() error {
	keys := slices.SortedFunc(maps.Keys(d.counts), func(a, b countKey) int {
		if a.part != b.part {
			return slices.Index(diffParts, a.part) - slices.Index(diffParts, b.part)
		}
		return slices.Compare([]string{a.kind}, []string{b.kind})
	})
	for _, k := range keys {
		if err := d.stream.Send(&varvev1.AuditDiffResponse{Part: &varvev1.AuditDiffResponse_Count{Count: d.counts[k]}}); err != nil {
			return err
		}
	}
	return nil
}
