//go:build linux

package proxy

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/proxy/dns"
)

// requestService answers users' questions about the log of requests.
type requestService struct{ log *dns.Log }

var _ varvev1connect.HTTPServiceHandler = requestService{}

// ReadRequests implements varvev1connect.HTTPServiceHandler.
func (s requestService) ReadRequests(ctx context.Context, r *connect.Request[varvev1.ReadRequestsRequest],
	out *connect.ServerStream[varvev1.HTTPRequest]) error {
	q := r.Msg
	if v := q.GetVerdict(); !verdicts[v] && v != "audited" {
		return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("verdict: %q is not one of allowed, denied, audited, malformed", v))
	}
	path, err := regexp.Compile(`\A(?:` + q.GetPath() + `)\z`)
	if err != nil {
		return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("path: %w", err))
	}
	endpoint := q.GetEndpoint()
	if endpoint != "" && !strings.Contains(endpoint, "/") {
		endpoint = "default/" + endpoint
	}
	is := func(want, got string) bool { return want == "" || want == got }
	wanted := func(e *dns.Entry) bool {
		return (is(endpoint, e.Endpoint) || is(endpoint, e.To)) && is(q.GetVerdict(), e.Verdict) && is(q.GetMethod(), e.Method) &&
			(q.GetPath() == "" || path.MatchString(e.Path))
	}
	return stream(ctx, s.log, time.Unix(0, q.GetSinceUnixNs()), int(q.GetLast()), q.GetFollow(), wanted, func(e *dns.Entry) error {
		if e == nil {
			return out.Send(nil)
		}
		return out.Send(&varvev1.HTTPRequest{
			TimeUnixNs: e.Time.UnixNano(), From: e.Endpoint, To: e.To, Client: e.Client, Server: e.Server, Protocol: e.Protocol,
			Method: e.Method, Path: e.Path, Host: e.Name, Verdict: e.Verdict, Status: uint32(e.Status), Row: e.Row, Rule: e.Rule,
			Problem: e.Problem, LatencyNs: e.TotalNS,
		})
	})
}
