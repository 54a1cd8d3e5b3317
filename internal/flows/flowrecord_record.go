package flows

import (
	"cmp"
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/past"
)

// The code in flowrecord*.go opens a period of a node's flow record, on this node or in the cluster's archive.

// ClusterRecords opens the flow records that this process can read: the node's own, and those in the cluster's archive.
type ClusterRecords struct {
	Node             string
	Archive          bool // the server answers from an archive
	OfClusterArchive bool // all flows come from a cluster's archive
	Past             *past.Past
	Flows            *Store       // nil: flows are not recorded
	ArchivedFlows    OpenArchived // the archive, or the voters' copies; may be nil
	ArchivedFrom     func() int64 // when the archived flows with this node's name begin, or 0
}

// Now returns the present time of the flow record. For files it is their end.
func (rs *ClusterRecords) Now() time.Time {
	if rs.Flows == nil {
		return rs.Past.Now()
	}
	return rs.Flows.Now()
}

// Period returns the period that the fields since and until of a request name.
func (rs *ClusterRecords) Period(since, until string) (*varvev1.FlowPeriod, error) {
	now := rs.Now()
	from, err := ParseTime("since", since, now, 0)
	if err != nil {
		return nil, err
	}
	to, err := ParseTime("until", until, now, 0)
	if err != nil {
		return nil, err
	}
	if from > cmp.Or(to, now.UnixNano()) {
		return nil, rs.errEmptyPeriod(until)
	}
	return &varvev1.FlowPeriod{FromUnixNs: from, ToUnixNs: to}, nil
}

// errEmptyPeriod says why a period begins after its end. until is the field of the request.
func (rs *ClusterRecords) errEmptyPeriod(until string) error {
	switch {
	case until != "":
		return apierr.Invalid("since: is after until")
	case !rs.Archive:
		return apierr.Invalid("since: is in the future; choose an earlier time")
	case rs.Flows == nil && !rs.OfClusterArchive:
		return rs.ErrNoFlows()
	}
	return apierr.Invalid("since: is after the end of the flow record, %s; choose an earlier time", rs.Now().UTC().Format(time.RFC3339))
}

// NodeRecord is a period of one node's flow record.
type NodeRecord struct {
	Node         string
	FromNS, ToNS int64
	source       Recording
	// Coverage says when the record begins. After a Read it also has the gaps.
	Coverage *varvev1.NodeCoverage
	// Progress, if set, is told now and then how many more flows were read.
	Progress func(flows int)
}

// progressFlows is the number of flows between two calls of [NodeRecord.Progress].
const progressFlows = 1000

var _ Recording = (*NodeRecord)(nil)

// Own returns a period of this node's flow record. It reads summaries where that is faster.
func (rs *ClusterRecords) Own(period *varvev1.FlowPeriod) (*NodeRecord, error) {
	return rs.own(period, false)
}

// OwnFinest is like [ClusterRecords.Own], but reads summaries only where the details are gone.
func (rs *ClusterRecords) OwnFinest(period *varvev1.FlowPeriod) (*NodeRecord, error) {
	return rs.own(period, true)
}

func (rs *ClusterRecords) own(period *varvev1.FlowPeriod, finest bool) (*NodeRecord, error) {
	if rs.Flows == nil {
		return nil, rs.ErrNoFlows()
	}
	_, begins := rs.Begins()
	r := &NodeRecord{
		Node:     rs.Node,
		FromNS:   cmp.Or(period.GetFromUnixNs(), begins),
		ToNS:     cmp.Or(period.GetToUnixNs(), rs.Flows.Now().UnixNano()),
		source:   ownFlows{ClusterRecords: rs, finest: finest},
		Coverage: &varvev1.NodeCoverage{Node: rs.Node, RecordedFromUnixNs: begins, ReportsStops: true}, // an agent of cbdaf750 needs it
	}
	stats := rs.Flows.Stats()
	detailsNS := cmp.Or(stats.FromNS, stats.SummaryToNS)
	if max(begins, r.FromNS) < detailsNS {
		r.Coverage.SummariesUntilUnixNs = min(detailsNS, r.ToNS)
	}
	return r, nil
}

// Read implements [Recording], and notes the gaps in the coverage. gap may be nil.
func (r *NodeRecord) Read(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	r.Coverage.Gaps = nil
	read := 0
	counting := func(f *Flow) error {
		read++
		if read%progressFlows == 0 && r.Progress != nil {
			r.Progress(progressFlows)
		}
		return flow(f)
	}
	return r.source.Read(ctx, fromNS, toNS, counting, func(g Gap) error {
		r.Coverage.Gaps = append(r.Coverage.Gaps, GapProto(g))
		if gap == nil {
			return nil
		}
		return gap(g)
	})
}

// ErrNoFlows returns the error for a server without a flow record.
func (rs *ClusterRecords) ErrNoFlows() error {
	why := "this agent records no flows: --flow-store-max-bytes is 0"
	if rs.Archive {
		why = "there is no flow record: an export contains only the log. Use --log with the state directory of " +
			"an agent or a cluster's archive that has this node's flows, or --log-flows with a copy of its folder flows"
	}
	return connect.NewError(connect.CodeFailedPrecondition, errors.New(why))
}

// Span returns the time range of the flow record that a request asks for. If until is empty, the range ends at
// end, or now if end is 0.
func (rs *ClusterRecords) Span(since, until string, end int64) (from, to int64, err error) {
	if rs.Flows == nil {
		return 0, 0, rs.ErrNoFlows()
	}
	now := rs.Flows.Now()
	from, err = ParseTime("since", since, now, rs.Flows.Stats().FromNS)
	if err != nil {
		return 0, 0, err
	}
	to, err = ParseTime("until", until, now, cmp.Or(end, now.UnixNano()))
	if err == nil && from > to {
		err = rs.errEmptyPeriod(until)
		if since == "" && until != "" {
			err = apierr.Invalid("until: the flow record begins later, at %s; give since to read older summaries",
				time.Unix(0, from).UTC().Format(time.RFC3339))
		}
	}
	return from, to, err
}

// ParseTime parses the time in a field of a request. If the field is not set, it returns empty.
func ParseTime(field, text string, now time.Time, empty int64) (int64, error) {
	if text == "" {
		return empty, nil
	}
	t, err := past.Time(text, now)
	if err != nil {
		return 0, apierr.Invalid("%s: %v", field, err)
	}
	return t.UnixNano(), nil
}
