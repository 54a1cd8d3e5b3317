package audit

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// maxMismatches limits the answer's size. One mismatch is enough to prove a problem.
const maxMismatches = 100

// Verify implements AuditService.
func (s *APIService) Verify(ctx context.Context, req *connect.Request[varvev1.AuditVerifyRequest]) (*connect.Response[varvev1.AuditVerifyResponse], error) {
	if s.Enforced == nil && len(req.Msg.Witnesses) > 0 {
		return s.verifyHeads(ctx, req.Msg)
	}
	if s.Node == recorded.Node {
		return nil, apierr.FailedPrecondition("a recorder has no datapath, and so no tables; `varve log verify` checks its log")
	}
	if s.Enforced == nil {
		return nil, apierr.FailedPrecondition("an archive has no record of the tables that were in force; ask an agent, without --log")
	}
	records, err := s.Enforced()
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	resp := &varvev1.AuditVerifyResponse{Node: s.Node}
	if resp.Testimonies, err = s.Witnesses.Check(ctx, req.Msg.Witnesses); err != nil {
		return nil, err
	}
	if records, err = s.selectRecords(ctx, req.Msg, records, resp); err != nil {
		return nil, err
	}
	if err := s.compare(ctx, records, resp); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return connect.NewResponse(resp), nil
}

// verifyHeads is Verify for an archive, where only signed heads say which tables were in force.
func (s *APIService) verifyHeads(ctx context.Context, req *varvev1.AuditVerifyRequest) (*connect.Response[varvev1.AuditVerifyResponse], error) {
	if req.Since != "" || req.Until != "" {
		return nil, apierr.Invalid("since, until: an archive is compared with all heads; leave these out")
	}
	testimonies, err := s.Witnesses.Check(ctx, req.Witnesses)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.AuditVerifyResponse{Node: s.Node, Testimonies: testimonies}
	for _, t := range testimonies {
		if t.Verdict == varvev1.Testimony_NOT_KEPT {
			resp.Skipped++
		} else if at := t.Head.Revision; len(t.Head.InForce) > 0 {
			if resp.Compared++; resp.Compared == 1 {
				resp.First = at
			}
			resp.First, resp.Last = min(resp.First, at), max(resp.Last, at)
		}
	}
	return connect.NewResponse(resp), nil
}

// selectRecords returns the records that a request selects and that can be computed again, sorted by revision.
func (s *APIService) selectRecords(ctx context.Context, req *varvev1.AuditVerifyRequest, records []digestlog.Record, resp *varvev1.AuditVerifyResponse) ([]digestlog.Record, error) {
	oldest, err := s.Past.Replayable()
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	since, until := log.Revision(0), s.Log.View().Revision()
	for _, limit := range []struct {
		field, text string
		to          *log.Revision
	}{{"since", req.Since, &since}, {"until", req.Until, &until}} {
		if limit.text == "" {
			continue
		}
		m, err := s.States.Moment(ctx, limit.field, limit.text)
		if err != nil {
			return nil, err
		}
		*limit.to = m.Revision
	}
	var out []digestlog.Record
	for _, r := range records {
		switch {
		case r.Revision < since || r.Revision > until:
		case r.Revision < oldest:
			resp.Skipped++
		default:
			out = append(out, r)
		}
	}
	slices.SortStableFunc(out, func(x, y digestlog.Record) int { return int(x.Revision) - int(y.Revision) })
	return out, nil
}

// compare computes the tables of each record again, and compares the digests.
func (s *APIService) compare(ctx context.Context, records []digestlog.Record, resp *varvev1.AuditVerifyResponse) error {
	revisions := make([]log.Revision, len(records))
	for i, r := range records {
		revisions[i] = r.Revision
	}
	of := projections.New(s.Node)
	of.MaxRows = s.Past.MaxRows
	return s.Past.Walk(ctx, revisions, func(v fsm.View) error {
		r := records[resp.Compared]
		tables, _, err := of.Update(v)
		var digest log.Hash
		if err == nil {
			digest = tables.Digest()
		} else if !errors.Is(err, projections.ErrUnknownNode) {
			return err
		}
		if resp.Compared == 0 {
			resp.First = uint64(r.Revision)
		}
		resp.Compared++
		resp.Last = uint64(r.Revision)
		if digest != r.Digest && len(resp.Mismatches) < maxMismatches {
			resp.Mismatches = append(resp.Mismatches, &varvev1.AuditMismatch{
				Revision: uint64(r.Revision), JournalSeq: r.JournalSeq, TimeUnixNs: r.TimeNS,
				RecordedDigest: r.Digest[:], ReplayedDigest: digest[:],
			})
		}
		return nil
	})
}
