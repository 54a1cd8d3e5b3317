package flows

import (
	"cmp"
	"context"
	"errors"
	"math"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// ErrBeforePeriod says that a node has nothing to do with a period, because it had left by then.
var ErrBeforePeriod = errors.New("the node left before the period")

// Archived returns a period of what the archive has of a node, until the node left or else until now. Without
// archived flows the record is one gap. The error may be [ErrBeforePeriod].
func (rs *ClusterRecords) Archived(ctx context.Context, node string, untilNS int64, period *varvev1.FlowPeriod) (*NodeRecord, error) {
	archived := Archived{Recording: noFlows{}, WithLate: noFlows{}}
	if rs.ArchivedFlows != nil {
		var err error
		archived, err = rs.ArchivedFlows(ctx, node, math.MaxInt64)
		if err != nil {
			return nil, err
		}
	}
	r := &NodeRecord{
		Node:     node,
		FromNS:   cmp.Or(period.GetFromUnixNs(), archived.FromNS),
		ToNS:     min(cmp.Or(period.GetToUnixNs(), rs.Now().UnixNano()), max(untilNS, archived.ToNS)),
		source:   archived,
		Coverage: &varvev1.NodeCoverage{Node: node, RecordedFromUnixNs: archived.FromNS, Archived: archived.FromNS != 0, ReportsStops: true},
	}
	r.Coverage.Copied = r.Coverage.Archived && archived.Copied
	if archived.FromNS < r.ToNS {
		r.Coverage.SummariesUntilUnixNs = min(archived.ToNS, r.ToNS)
	}
	if r.FromNS == 0 && rs.Flows != nil {
		beginsNS, _ := rs.Begins()
		r.FromNS = max(beginsNS, rs.Now().Add(-DefaultSummaryAge).UnixNano()) // older copies have expired
	}
	if r.FromNS == 0 || r.FromNS > r.ToNS {
		return nil, ErrBeforePeriod
	}
	return r, nil
}

// noFlows is a record that is one gap.
type noFlows struct{}

// Read implements [Recording].
func (noFlows) Read(_ context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	return ReadSummaries(func(func(*Summary, error) bool) {}, fromNS, toNS, flow, gap)
}

// ownFlows is this node's flow record, and before it what only the archive has under the node's name: flows that the
// record has deleted, and those of an earlier machine.
type ownFlows struct {
	*ClusterRecords
	finest   bool // read details wherever they exist
	withLate bool // as in Store.ReadReplies
	after    bool // as in ReplyQuery
}

// Begins returns when the node's record begins, and when it does together with the archive's part. An empty record begins now.
func (rs *ClusterRecords) Begins() (recordNS, allNS int64) {
	stats := rs.Flows.Stats()
	recordNS = cmp.Or(stats.FromNS, rs.Flows.Now().UnixNano())
	recordNS = min(recordNS, cmp.Or(stats.SummaryFromNS, recordNS))
	if rs.ArchivedFrom == nil {
		return recordNS, recordNS
	}
	return recordNS, min(recordNS, cmp.Or(rs.ArchivedFrom(), recordNS))
}

// Read implements [Recording].
func (s ownFlows) Read(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	if recordNS, allNS := s.Begins(); max(fromNS, allNS) < recordNS {
		older, err := s.ArchivedFlows(ctx, s.Node, recordNS)
		if err != nil {
			return err
		}
		if s.withLate {
			older.Recording = older.WithLate
		}
		endNS := max(older.ToNS, recordNS-1) // only the archive knows how an earlier machine has stopped
		if err := older.Read(ctx, fromNS, min(toNS, endNS), flow, gap); err != nil || toNS <= endNS {
			return err
		}
		fromNS = endNS + 1
	}
	if s.withLate {
		return s.Flows.ReadReplies(ctx, ReplyQuery{FromNS: fromNS, ToNS: toNS, Fast: !s.finest, After: s.after}, flow, gap)
	}
	if s.finest {
		return s.Flows.ReadFinest(ctx, fromNS, toNS, flow, gap)
	}
	return s.Flows.ReadFast(ctx, fromNS, toNS, flow, gap)
}

// WithLateReplies makes Read also return the rows that have only replies or volume.
func (r *NodeRecord) WithLateReplies() {
	switch source := r.source.(type) {
	case ownFlows:
		source.withLate = true
		r.source = source
	case Archived:
		r.source = source.WithLate
	}
}

// WithAllReplies is like [NodeRecord.WithLateReplies], and adds the replies that this node has recorded after the period.
func (r *NodeRecord) WithAllReplies() {
	r.WithLateReplies()
	if own, ok := r.source.(ownFlows); ok {
		own.after = true
		r.source = own
	}
}
