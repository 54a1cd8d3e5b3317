package auditapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/server/internal/apierr"
	"github.com/varve-net/varve/server/internal/convert"
	"github.com/varve-net/varve/server/internal/hints"
)

// Why implements AuditService.
func (s *Service) Why(ctx context.Context, req *connect.Request[varvev1.WhyRequest]) (*connect.Response[varvev1.WhyResponse], error) {
	q, err := question(req.Msg.From, req.Msg.To, req.Msg.Port, req.Msg.Request)
	if err != nil {
		return nil, err
	}
	c, err := s.States.At(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	q.TimeNS, q.TunnelPort = c.AskedNS, uint16(s.TunnelPort)
	why, err := s.Auditor.Why(ctx, q, c.View.Revision())
	if absent, ok := errors.AsType[*audit.AbsentError](err); ok && absent.LastSeen == 0 {
		err = fmt.Errorf("%w%s", err, hints.Party(c.View, q.From, q.To))
	}
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return connect.NewResponse(convert.Why(c.View, why)), nil
}

// Bisect implements AuditService.
func (s *Service) Bisect(ctx context.Context, req *connect.Request[varvev1.BisectRequest]) (*connect.Response[varvev1.BisectResponse], error) {
	q, err := question(req.Msg.From, req.Msg.To, req.Msg.Port, req.Msg.Request)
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
	flips, err := s.flips(ctx, req.Msg, q, since, at)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	resp := &varvev1.BisectResponse{Since: uint64(since), At: uint64(at)}
	if err := s.addResult(ctx, resp, q, at); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	for _, f := range flips {
		cause, trigger, err := s.Auditor.FlipEvents(ctx, &f)
		if err != nil {
			return nil, apierr.FromPast(ctx, err)
		}
		resp.Flips = append(resp.Flips, convert.Flip(&f, cause, trigger))
	}
	return connect.NewResponse(resp), nil
}

// addResult adds the result at the end of a search to the response.
func (s *Service) addResult(ctx context.Context, resp *varvev1.BisectResponse, q audit.Question, at log.Revision) error {
	answer, err := s.Auditor.Answer(ctx, q, at)
	if errors.Is(err, audit.ErrAbsent) {
		view, viewErr := s.Past.View(ctx, at)
		resp.Outcome, resp.Reason, resp.Explanation = audit.Absent.String(), audit.Absent.String(), err.Error()+hints.Party(view, q.From, q.To)
		return viewErr
	}
	if err != nil {
		return err
	}
	resp.Outcome, resp.Reason, resp.Explanation = audit.Denied.String(), string(answer.Result), answer.Text
	if answer.Allowed() {
		resp.Outcome = audit.Allowed.String()
	}
	return nil
}

// flips returns the changes of the outcome that a request asks for: all, the first or the last.
func (s *Service) flips(ctx context.Context, req *varvev1.BisectRequest, q audit.Question, since, at log.Revision) ([]audit.Flip, error) {
	var flips []audit.Flip
	if req.All {
		return flips, s.Auditor.Flips(ctx, q, since, at, func(f audit.Flip) error { flips = append(flips, f); return nil })
	}
	var one *audit.Flip
	var err error
	if req.Since == "" {
		one, err = s.Auditor.LastFlip(ctx, q, at)
	} else {
		one, err = s.Auditor.NextFlip(ctx, q, since, at)
	}
	if one != nil {
		flips = append(flips, *one)
	}
	return flips, err
}

func question(from, to, port string, request *varvev1.RequestQuestion) (q audit.Question, err error) {
	if port == "" {
		return q, apierr.Invalid("port: empty; give e.g. 80, 53/udp, http or 8/icmp")
	}
	q.From, q.To = from, to
	if q.Port, err = audit.ParsePort(port); err != nil {
		return q, apierr.Invalid("%v", err)
	}
	q.DNSName = request.GetDnsName()
	q.Request, q.ServerName, err = convert.RequestAsked(request, q.Port.Protocol)
	return q, err
}
