package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

func isPresent(at string) bool { return at == "" || at == "now" }

// Why implements AuditService.
func (s *APIService) Why(ctx context.Context, req *connect.Request[varvev1.WhyRequest]) (*connect.Response[varvev1.WhyResponse], error) {
	resp, err := s.WhyAt(ctx, req.Msg, 0)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(resp), nil
}

// WhyAt is Why for a time, unless that is 0. In files, the time may be after the last event.
func (s *APIService) WhyAt(ctx context.Context, req *varvev1.WhyRequest, atNS int64) (*varvev1.WhyResponse, error) {
	return s.why(ctx, req, atNS, s.Evidence.Source())
}

// WhyByLog is [APIService.WhyAt] without evidence, which takes most of the time.
func (s *APIService) WhyByLog(ctx context.Context, req *varvev1.WhyRequest, atNS int64) (*varvev1.WhyResponse, error) {
	return s.why(ctx, req, atNS, func(context.Context, EvidenceQuery) []*EvidenceRecord { return nil })
}

// NextFlipAt returns when the verdict first changed after a revision; 0 if it has not.
func (s *APIService) NextFlipAt(ctx context.Context, req *varvev1.WhyRequest, after log.Revision) (int64, error) {
	q, err := ParseQuery(req)
	if err != nil {
		return 0, err
	}
	newest := s.Past.Newest()
	auditor, err := s.prepare(ctx, &q, newest)
	if err != nil {
		return 0, err
	}
	flip, err := auditor.NextFlip(ctx, q, after, newest)
	if flip == nil {
		return 0, err
	}
	return flip.TimeNS, err
}

func (s *APIService) why(ctx context.Context, req *varvev1.WhyRequest, atNS int64, flows EvidenceSource) (*varvev1.WhyResponse, error) {
	q, err := ParseQuery(req)
	if err != nil {
		return nil, err
	}
	at := req.At
	if atNS != 0 {
		at = states.Stamp(min(atNS, s.Past.Now().UnixNano()))
	}
	moment, err := s.States.Moment(ctx, "at", cmp.Or(at, "now"))
	if err != nil {
		return nil, err
	}
	auditor, err := s.prepare(ctx, &q, moment.Revision)
	if err != nil {
		return nil, err
	}
	view, err := auditor.Past.View(ctx, moment.Revision)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("at: %w", err))
	}
	q.TimeNS, q.TunnelPort = moment.AskedNS, uint16(s.TunnelPort)
	sources := s.sources(ctx, at, moment)
	sources.Flows, sources.UntilNS = flows, max(sources.UntilNS, atNS)
	why, err := auditor.Investigate(ctx, q, moment.Revision, sources)
	if absent, ok := errors.AsType[*AbsentError](err); ok && absent.LastSeen == 0 {
		whole, _ := s.Past.View(ctx, moment.Revision) // without it there is no hint
		err = fmt.Errorf("%w%s", err, apierr.PeerHint(whole, access.LimitFrom(ctx), q.From, q.To))
	}
	if errors.Is(err, past.ErrAbsent) {
		err = s.States.QualifyAbsence(ctx, err, moment, q.Pair)
	}
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return answerOf(view, why, s.States.Judge(ctx, view, why.Answer, moment.AskedNS, isPresent(at))), nil
}

// sources says which flows count for a moment. For a revision, they are those until the next one.
func (s *APIService) sources(ctx context.Context, at string, moment past.Moment) Sources {
	from := Sources{Whole: s.Auditor, UntilNS: moment.AskedNS}
	_, err := strconv.ParseUint(strings.TrimSpace(at), 10, 64)
	isRevision := err == nil
	isNewest := isRevision && moment.Revision == s.Past.Newest()
	if isPresent(at) || isNewest {
		from.Present, from.UntilNS = true, max(from.UntilNS, s.Evidence.Records.Now().UnixNano())
		return from
	}
	if !isRevision {
		return from
	}
	if next, err := s.Past.Record(ctx, moment.Revision+1); err == nil {
		from.UntilNS = next.TimeNS
	}
	return from
}

// Connections implements AuditService.
func (s *APIService) Connections(
	ctx context.Context, req *connect.Request[varvev1.ConnectionsRequest],
) (*connect.Response[varvev1.ConnectionsResponse], error) {
	resp, err := s.Evidence.Answer(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(resp), nil
}

// prepare marks the workloads in a question, and returns its Auditor.
func (s *APIService) prepare(ctx context.Context, q *Query, at log.Revision) (*Auditor, error) {
	auditor := s.auditorFor(q.Pair, at)
	view, err := auditor.Past.View(ctx, at)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("at: %w", err))
	}
	marked, err := s.States.MarkWorkloads(ctx, view, q.Pair)
	if err != nil {
		return nil, err
	}
	if marked != q.Pair {
		auditor = s.auditorFor(marked, at)
	}
	q.Pair = marked
	return auditor, nil
}

// auditorFor returns an Auditor for one question at a revision. Between two endpoints of this cluster, it computes only
// the states of their namespaces. An address, a name or a service may lead to any namespace, and so may deploy/NAME.
func (s *APIService) auditorFor(ends peerref.Pair, at log.Revision) *Auditor {
	for _, n := range []peerref.Name{ends.From, ends.To} {
		isQualified := n.Kind == peerref.Pod && n.Ref.String() == n.String()
		if !isQualified || policy.CheckNamespace(n.Ref.Namespace) != nil || workload.KindOf(n.Ref.Namespace) != workload.NoKind {
			return s.Auditor
		}
	}
	past := s.Past.Narrow(at, ends.From.Ref, ends.To.Ref)
	return &Auditor{Past: past, KubeProxyNode: s.Auditor.KubeProxyNode, DNSNameError: s.Auditor.DNSNameError}
}

// Bisect implements AuditService.
func (s *APIService) Bisect(
	ctx context.Context, req *connect.Request[varvev1.BisectRequest],
) (*connect.Response[varvev1.BisectResponse], error) {
	q, err := ParseQuery(req.Msg)
	if err != nil {
		return nil, err
	}
	moment, err := s.States.Moment(ctx, "at", cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	at := moment.Revision
	q.TimeNS, q.TunnelPort = moment.AskedNS, uint16(s.TunnelPort)
	since := s.Past.Oldest()
	if req.Msg.Since != "" {
		moment, err := s.States.Moment(ctx, "since", req.Msg.Since)
		if err != nil {
			return nil, err
		}
		since, q.SinceNS = moment.Revision, moment.AskedNS
	}
	if since > at {
		return nil, apierr.Invalid("since: revision %d is after revision %d of at", since, at)
	}
	auditor, err := s.prepare(ctx, &q, at)
	if err != nil {
		return nil, err
	}
	flips, err := flipsOf(ctx, auditor, req.Msg, q, since, at)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	resp := &varvev1.BisectResponse{Since: uint64(since), At: uint64(at)}
	if err := s.addResult(ctx, auditor, resp, q, isPresent(req.Msg.At)); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	for _, f := range flips {
		cause, trigger, err := auditor.FlipEvents(ctx, &f)
		if err != nil {
			return nil, apierr.FromPast(ctx, err)
		}
		resp.Flips = append(resp.Flips, FlipProto(&f, cause, trigger))
	}
	if err := addRevert(ctx, auditor, resp, q); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return connect.NewResponse(resp), nil
}

// addRevert gives the last flip its command, if the connection is still denied, and the flip's event is a cause of that.
func addRevert(ctx context.Context, auditor *Auditor, resp *varvev1.BisectResponse, q Query) error {
	if resp.Outcome != Denied.String() || len(resp.Flips) == 0 {
		return nil
	}
	q.SinceNS = 0
	why, err := auditor.Why(ctx, q, log.Revision(resp.At))
	if err != nil || why.Diagnosis == nil {
		return err
	}
	last := resp.Flips[len(resp.Flips)-1]
	if slices.ContainsFunc(why.Diagnosis.Causes, func(e Event) bool { return uint64(e.Revision) == last.Event.Revision }) {
		last.Revert = RevertCommand(why.Diagnosis)
	}
	return nil
}

// addResult adds the result at the end of a search to the response.
func (s *APIService) addResult(ctx context.Context, auditor *Auditor, resp *varvev1.BisectResponse, q Query, present bool) error {
	at := log.Revision(resp.At)
	a, err := auditor.Answer(ctx, q, at)
	if errors.Is(err, past.ErrAbsent) {
		view, viewErr := s.Past.View(ctx, at)
		resp.Outcome, resp.Reason = Absent.String(), Absent.String()
		resp.Explanation = err.Error() + apierr.PeerHint(view, nil, q.From, q.To)
		return viewErr
	}
	if err != nil {
		return err
	}
	view, err := auditor.Past.View(ctx, at)
	if err != nil {
		return err
	}
	j := s.States.Judge(ctx, view, a, q.TimeNS, present)
	resp.Outcome, resp.Reason = j.Outcome, string(j.Result)
	resp.Explanation = finding.Text(append(finding.In(j.Report.Findings, finding.Verdict), finding.Of(j.Report.Gaps...)...)...)
	resp.Doubts = finding.Encode(j.Report.Gaps...)
	return nil
}

// flipsOf returns the changes of the outcome that a request asks for: all, the first or the last.
func flipsOf(
	ctx context.Context, auditor *Auditor, req *varvev1.BisectRequest, q Query, since, at log.Revision,
) ([]Flip, error) {
	var flips []Flip
	if req.All {
		return flips, auditor.Flips(ctx, q, since, at, func(f Flip) error { flips = append(flips, f); return nil })
	}
	var one *Flip
	var err error
	if req.Since == "" {
		one, err = auditor.LastFlip(ctx, q, at)
	} else {
		one, err = auditor.NextFlip(ctx, q, since, at)
	}
	if one != nil {
		flips = append(flips, *one)
	}
	return flips, err
}
