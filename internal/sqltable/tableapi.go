package sqltable

import (
	"context"
	"math"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log"
)

// The code in tableapi*.go implements TableService, which returns flows as rows for SQL engines.

// TableService has the handlers of varve.v1.TableService.
type TableService struct {
	Cluster  string
	States   *states.Reader
	Records  *flows.ClusterRecords
	AllNodes *flows.GatherNodes
}

// ReadFlowRows implements TableService.
func (s *TableService) ReadFlowRows(
	ctx context.Context, req *connect.Request[varvev1.ReadFlowRowsRequest], stream *connect.ServerStream[varvev1.FlowRows],
) error {
	period, err := s.period(ctx, req.Msg)
	if err != nil {
		return err
	}
	end := &varvev1.FlowRows{Cluster: s.Cluster, Periods: map[string]*varvev1.FlowPeriod{}}
	r := newRelay(period, stream.Send)
	end.Coverage, err = flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.NodeFlowRows]{
		Period:  period,
		Streams: true,
		Local:   r.local,
		Remote:  r.remote,
		Show:    r.progress,
		Take:    func(node string, answer *varvev1.NodeFlowRows) { end.Periods[node] = answer.Period },
	})
	if connect.CodeOf(err) == connect.CodeFailedPrecondition && s.Records.Flows == nil {
		end.Coverage, err = s.withoutRecord(ctx, period, apierr.As(err).Message())
	}
	if err != nil {
		return apierr.FromStream(err)
	}
	return stream.Send(end)
}

// withoutRecord returns the coverage of a server that has only the log.
func (s *TableService) withoutRecord(ctx context.Context, period *varvev1.FlowPeriod, why string) (*varvev1.Coverage, error) {
	c := &varvev1.Coverage{FromUnixNs: period.FromUnixNs, ToUnixNs: period.ToUnixNs, Incomplete: true}
	if c.ToUnixNs == 0 {
		c.ToUnixNs = s.Records.Now().UnixNano()
	}
	if c.FromUnixNs == 0 {
		c.FromUnixNs = c.ToUnixNs
		if oldest, err := s.Records.Past.Record(ctx, s.Records.Past.Log.First()); err == nil {
			c.FromUnixNs = min(oldest.TimeNS, c.ToUnixNs)
		}
	}
	names := s.AllNodes.Names(ctx)
	if len(names) == 0 { // a filtered export has no state
		names = []string{s.Records.Node}
	}
	for _, name := range names {
		c.Nodes = append(c.Nodes, &varvev1.NodeCoverage{Node: name, Problem: why})
	}
	return c, ctx.Err()
}

// ReadNodeFlowRows implements TableService.
func (s *TableService) ReadNodeFlowRows(
	ctx context.Context, req *connect.Request[varvev1.FlowPeriod], stream *connect.ServerStream[varvev1.NodeFlowRows],
) error {
	record, err := s.Records.Own(req.Msg)
	if err != nil {
		return err
	}
	end, err := sendRows(ctx, record, func(file []byte) error { return stream.Send(&varvev1.NodeFlowRows{Parquet: file}) })
	if err != nil {
		return apierr.FromStream(err)
	}
	return stream.Send(end)
}

// sendRows sends the rows of a record, and returns what they cover.
func sendRows(ctx context.Context, record *flows.NodeRecord, send func(file []byte) error) (*varvev1.NodeFlowRows, error) {
	var encoder Encoder
	hours := Hours{Node: record.Node, Emit: func(rows []Flow) error {
		file, err := encoder.Encode(rows)
		if err != nil {
			return err
		}
		return send(file)
	}}
	record.WithLateReplies()
	if err := record.Read(ctx, record.FromNS, record.ToNS, hours.Add, nil); err != nil {
		return nil, err
	}
	if err := hours.Flush(); err != nil {
		return nil, err
	}
	period := &varvev1.FlowPeriod{FromUnixNs: record.FromNS, ToUnixNs: record.ToNS}
	return &varvev1.NodeFlowRows{Coverage: record.Coverage, Period: period}, nil
}

// period returns the time within all limits of a request.
func (s *TableService) period(ctx context.Context, req *varvev1.ReadFlowRowsRequest) (*varvev1.FlowPeriod, error) {
	if err := s.States.AwaitRevision(ctx, "first", log.Revision(req.First)); err != nil {
		return nil, err
	}
	if err := s.States.AwaitRevision(ctx, "last", log.Revision(req.Last)); err != nil {
		return nil, err
	}
	fromNS, toNS := int64(0), int64(math.MaxInt64)
	for _, limit := range []struct {
		field, moment string
		isEnd         bool
	}{
		{"since", req.Since, false},
		{"until", req.Until, true},
		{"first", s.revisionText(req.First), false},
		{"last", s.revisionText(req.Last), true},
	} {
		if limit.moment == "" {
			continue
		}
		ns, err := s.timeOf(ctx, limit.field, strings.TrimSpace(limit.moment))
		if err != nil {
			return nil, err
		}
		if limit.isEnd {
			toNS = min(toNS, max(ns, 1))
		} else {
			fromNS = max(fromNS, ns)
		}
	}
	if fromNS > toNS {
		return nil, apierr.Invalid("since: is after until")
	}
	if toNS == math.MaxInt64 {
		toNS = 0
	}
	return &varvev1.FlowPeriod{FromUnixNs: fromNS, ToUnixNs: toNS}, nil
}

// revisionText returns a revision as a moment, or "" for 0.
func (s *TableService) revisionText(revision uint64) string {
	if revision == 0 {
		return ""
	}
	return strconv.FormatUint(min(revision, uint64(s.Records.Past.Newest())), 10)
}

func (s *TableService) timeOf(ctx context.Context, field, moment string) (ns int64, err error) {
	if moment == "now" { // in files, the flows may end later than the log
		return s.Records.Now().UnixNano(), nil
	}
	m, err := s.States.Moment(ctx, field, moment)
	return m.AskedNS, err
}
