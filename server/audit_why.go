package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// Why implements AuditService.
func (s auditService) Why(ctx context.Context, req *connect.Request[varvev1.WhyRequest]) (*connect.Response[varvev1.WhyResponse], error) {
	q, err := question(req.Msg.From, req.Msg.To, req.Msg.Port, req.Msg.Request)
	if err != nil {
		return nil, err
	}
	c, err := s.viewAt(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	q.TimeNS, q.TunnelPort = c.askedNS, uint16(s.TunnelPort)
	why, err := s.auditor.Why(ctx, q, c.view.Revision())
	if absent, ok := errors.AsType[*audit.AbsentError](err); ok && absent.LastSeen == 0 {
		err = fmt.Errorf("%w%s", err, suggestParty(c.view, q.From, q.To))
	}
	if err != nil {
		return nil, pastError(ctx, err)
	}
	return connect.NewResponse(whyProto(c.view, why)), nil
}

// Bisect implements AuditService.
func (s auditService) Bisect(ctx context.Context, req *connect.Request[varvev1.BisectRequest]) (*connect.Response[varvev1.BisectResponse], error) {
	q, err := question(req.Msg.From, req.Msg.To, req.Msg.Port, req.Msg.Request)
	if err != nil {
		return nil, err
	}
	moment, err := s.moment(ctx, "at", cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	at := moment.Revision
	q.TimeNS, q.TunnelPort = moment.AskedNS, uint16(s.TunnelPort)
	since := s.Past.Oldest()
	if req.Msg.Since != "" {
		moment, err := s.moment(ctx, "since", req.Msg.Since)
		if err != nil {
			return nil, err
		}
		since, q.SinceNS = moment.Revision, moment.AskedNS
	}
	if since > at {
		return nil, invalid("since: revision %d is after revision %d of at", since, at)
	}
	flips, err := s.flips(ctx, req.Msg, q, since, at)
	if err != nil {
		return nil, pastError(ctx, err)
	}
	resp := &varvev1.BisectResponse{Since: uint64(since), At: uint64(at)}
	if err := s.addResult(ctx, resp, q, at); err != nil {
		return nil, pastError(ctx, err)
	}
	for _, f := range flips {
		cause, trigger, err := s.auditor.FlipEvents(ctx, &f)
		if err != nil {
			return nil, pastError(ctx, err)
		}
		resp.Flips = append(resp.Flips, flipProto(&f, cause, trigger))
	}
	return connect.NewResponse(resp), nil
}

// addResult adds the result at the end of a search to the response.
func (s auditService) addResult(ctx context.Context, resp *varvev1.BisectResponse, q audit.Question, at log.Revision) error {
	answer, err := s.auditor.Answer(ctx, q, at)
	if errors.Is(err, audit.ErrAbsent) {
		view, viewErr := s.Past.View(ctx, at)
		resp.Outcome, resp.Reason, resp.Explanation = audit.Absent.String(), audit.Absent.String(), err.Error()+suggestParty(view, q.From, q.To)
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
func (s auditService) flips(ctx context.Context, req *varvev1.BisectRequest, q audit.Question, since, at log.Revision) ([]audit.Flip, error) {
	var flips []audit.Flip
	if req.All {
		return flips, s.auditor.Flips(ctx, q, since, at, func(f audit.Flip) error { flips = append(flips, f); return nil })
	}
	var one *audit.Flip
	var err error
	if req.Since == "" {
		one, err = s.auditor.LastFlip(ctx, q, at)
	} else {
		one, err = s.auditor.NextFlip(ctx, q, since, at)
	}
	if one != nil {
		flips = append(flips, *one)
	}
	return flips, err
}

func question(from, to, port string, request *varvev1.RequestQuestion) (q audit.Question, err error) {
	if port == "" {
		return q, invalid("port: empty; give e.g. 80, 53/udp, http or 8/icmp")
	}
	q.From, q.To = from, to
	if q.Port, err = audit.ParsePort(port); err != nil {
		return q, invalid("%v", err)
	}
	q.DNSName = request.GetDnsName()
	q.Request, q.ServerName, err = requestAsked(request, q.Port.Protocol)
	return q, err
}

// requestAsked returns the HTTP request or the TLS server name in a question. Both are empty if the question
// is only about a connection, or about a DNS name. protocol is that of the question's port; 0: not known yet.
func requestAsked(r *varvev1.RequestQuestion, protocol uint8) (request *policy.HTTPRequest, serverName string, err error) {
	switch {
	case r == nil:
		return nil, "", nil
	case r.DnsName != "" && (r.Method+r.Path+r.Host+r.ServerName != "" || len(r.Headers) > 0):
		return nil, "", invalid("request.dns_name: a question is about a DNS name or about a request; leave one of them out")
	case r.DnsName != "":
		return nil, "", nil
	case protocol != policy.ProtoTCP && protocol != 0:
		return nil, "", invalid("request: policy has rules for requests only on TCP ports")
	case r.ServerName != "":
		return nil, r.ServerName, nil
	}
	headers := map[string][]string{}
	for i, h := range r.Headers {
		name, value, ok := strings.Cut(h, ":")
		if !ok {
			return nil, "", invalid("request.headers[%d]: %q; write it like \"X-Team: blue\"", i, h)
		}
		name = strings.ToLower(strings.TrimSpace(name))
		headers[name] = append(headers[name], strings.TrimSpace(value))
	}
	request = &policy.HTTPRequest{Method: cmp.Or(r.Method, "GET"), Host: r.Host, Header: func(name string) []string { return headers[name] }}
	if hosts := headers["host"]; request.Host == "" && len(hosts) > 0 {
		request.Host = hosts[0]
	}
	if r.Path != "" || r.Method != "CONNECT" {
		request.SetTarget(cmp.Or(r.Path, "/"))
	}
	return request, "", nil
}
