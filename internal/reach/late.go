package reach

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// A node that is stopped or cut off enforces an older revision. So a row may stay open there after the log has closed it.

// notYet is the end of a lag that lasts.
const notYet = 0

// lag is a time in which a node has confirmed no revision after one.
type lag struct {
	lagnote.Note
	untilNS int64 // notYet if it lasts
}

// delays reports whether the node may have enforced a state later than usual.
func (l lag) delays(s timeline.Stamp) bool {
	return l.Confirmed < s.Revision && (l.untilNS == notYet || l.untilNS-s.TimeNS > int64(lagnote.Patience))
}

// lags has those of a period and after it.
type lags struct {
	all []lag
	// recordedFrom is the revision from which the leader has noted them; 0 if it does not.
	recordedFrom log.Revision
}

// readLag returns the note at a revision. If the log has deleted it, the node has confirmed nothing that the log still has.
func readLag(ctx context.Context, records *past.Past, at log.Revision) (lagnote.Note, error) {
	r, err := records.Record(ctx, at)
	if errors.Is(err, log.ErrCompacted) {
		return lagnote.Note{}, nil
	}
	if err != nil {
		return lagnote.Note{}, err
	}
	e, err := log.Unmarshal(r.Event)
	note, _ := lagnote.Read(e) // a user's note confirms nothing
	return note, err
}

// findLags reads the notes that a state has, or has had since a revision.
func findLags(ctx context.Context, records *past.Past, now fsm.View, first log.Revision) (lags, error) {
	found := lags{recordedFrom: now.CorrectedAt(fsm.CorrectionLaggingNodes)}
	behind, last := lagnote.Behind(now), first
	for _, node := range slices.Sorted(maps.Keys(behind)) {
		note, err := readLag(ctx, records, behind[node])
		if err != nil {
			return found, err
		}
		found.all = append(found.all, lag{Note: lagnote.Note{Node: node, Confirmed: note.Confirmed}})
	}
	for n := range now.NotesBelow(lagnote.Streams + "/") {
		last = max(last, n.Revision)
	}
	if last == first {
		return found, nil
	}
	prefix := []byte("note/" + lagnote.Streams + "/")
	err := records.Log.Read(ctx, first+1, last, func(r log.Record) error {
		if r.Outcome != log.OutcomeApplied || !bytes.HasPrefix(log.PeekStream(r.Event), prefix) {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		if note, ok := lagnote.Read(e); ok && note.IsCurrent {
			found.all = append(found.all, lag{note, r.TimeNS})
		}
		return err
	})
	return found, err
}

// addLate names in each row the nodes that have closed it late, and returns what is not known about that.
func (s *Service) addLate(ctx context.Context, p period, rows []*timeline.Row, out []*varvev1.ReachRow) ([]finding.Gap, error) {
	now := s.States.Log.View()
	if recorded.Log(now) {
		return nil, nil
	}
	found, err := findLags(ctx, s.States.Past, now, p.first)
	if err != nil {
		return nil, err
	}
	found.all = append(found.all, s.newLags(ctx, rows, found.all)...)
	for i, r := range rows {
		out[i].Late = found.lateNodes(r)
	}
	return slices.Concat(found.atBeginning(p), found.unknown(rows)), nil
}

// newLags asks the nodes about the last closings, for which the leader may still be waiting.
func (s *Service) newLags(ctx context.Context, rows []*timeline.Row, known []lag) (all []lag) {
	if s.States.Archive {
		return nil
	}
	asked := map[log.Revision][]string{}
	for _, r := range rows {
		if s.Records.Now().UnixNano()-r.Closed.TimeNS < int64(unwatched) {
			asked[r.Closed.Revision] = append(asked[r.Closed.Revision], r.Nodes...)
		}
	}
	for _, revision := range slices.Sorted(maps.Keys(asked)) {
		nodes := slices.DeleteFunc(asked[revision], func(node string) bool {
			return slices.ContainsFunc(slices.Concat(known, all), func(l lag) bool { return l.Node == node && l.untilNS == notYet })
		})
		if len(nodes) == 0 {
			continue
		}
		for _, n := range s.States.OtherNodes.Unconfirmed(ctx, nodes, revision) {
			all = append(all, lag{Note: lagnote.Note{Node: n.Name, Confirmed: revision - 1}})
		}
	}
	return all
}

func (found lags) lateNodes(r *timeline.Row) (all []*varvev1.LateNode) {
	for _, node := range r.Nodes {
		if i := slices.IndexFunc(found.all, func(l lag) bool { return l.Node == node && l.delays(r.Closed) }); i >= 0 {
			all = append(all, &varvev1.LateNode{Node: node, UntilUnixNs: found.all[i].untilNS})
		}
	}
	return all
}

// atBeginning returns a gap if nodes lag when a period begins. What had closed before may still be open there.
func (found lags) atBeginning(p period) []finding.Gap {
	var nodes []string
	for _, l := range found.all {
		if l.Confirmed < p.first && (l.untilNS == notYet || l.untilNS > p.sinceNS) {
			nodes = append(nodes, l.Node)
		}
	}
	if nodes == nil {
		return nil
	}
	slices.Sort(nodes)
	return []finding.Gap{{Kind: finding.OldTables, Nodes: slices.Compact(nodes), Revisions: []log.Revision{p.first}}}
}

// unknown returns a gap if rows have closed before the leader began to note lags.
func (found lags) unknown(rows []*timeline.Row) []finding.Gap {
	gap := finding.Gap{Kind: finding.ClosingUnknown}
	for _, r := range rows {
		if len(r.Nodes) > 0 && (found.recordedFrom == 0 || r.Closed.Revision < found.recordedFrom) {
			gap.Nodes = append(gap.Nodes, r.Nodes...)
			gap.TimeNS, gap.UntilNS = min(cmp.Or(gap.TimeNS, r.Closed.TimeNS), r.Closed.TimeNS), max(gap.UntilNS, r.Closed.TimeNS)
		}
	}
	if gap.Nodes == nil {
		return nil
	}
	slices.Sort(gap.Nodes)
	gap.Nodes = slices.Compact(gap.Nodes)
	return []finding.Gap{gap}
}
