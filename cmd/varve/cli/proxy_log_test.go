package cli

import (
	"context"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

type fakeHTTP struct{ *fakeAgent }

func (f fakeHTTP) ReadRequests(
	ctx context.Context, r *connect.Request[varvev1.ReadRequestsRequest], s *connect.ServerStream[varvev1.HTTPRequest],
) error {
	return stream(ctx, f.fakeAgent, r, s)
}

func (f fakeFQDN) ReadQuestions(
	ctx context.Context, r *connect.Request[varvev1.ReadQuestionsRequest], s *connect.ServerStream[varvev1.Question],
) error {
	return stream(ctx, f.fakeAgent, r, s)
}

func TestLogsOfTheProxy(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	f.on(varvev1connect.FQDNServiceReadQuestionsProcedure, &varvev1.Question{
		TimeUnixNs: 1e9, Verdict: "denied", Endpoint: "default/web", Server: "10.0.0.2:53",
		Protocol: "udp", Name: "example.com", Type: 1, Rcode: 5, TotalNs: 2e6,
	})
	f.on(varvev1connect.HTTPServiceReadRequestsProcedure, &varvev1.HTTPRequest{
		TimeUnixNs: 1e9, Verdict: "denied", From: "default/web", To: "default/api",
		Protocol: "http/1.1", Method: "GET", Path: "/a", Status: 403, LatencyNs: 2e6,
	})
	for command, want := range map[string]string{
		"fqdn": "00:00:01.000000 denied    default/web -> 10.0.0.2:53/udp example.com A: REFUSED in 2ms\n",
		"http": "00:00:01.000000 denied    default/web -> default/api http/1.1 GET /a: 403 in 2ms\n",
	} {
		got := varve(t, f, "", command, "log", "--endpoint", "web", "--verdict", "denied", "--since", "1m", "--last", "3")
		if got != (result{stdout: want}) {
			t.Errorf("%s log: %+v, want %q", command, got, want)
		}
	}
	type filter interface {
		GetEndpoint() string
		GetVerdict() string
		GetSinceUnixNs() int64
		GetLast() uint32
	}
	for _, r := range []filter{last[*varvev1.ReadQuestionsRequest](t, f), last[*varvev1.ReadRequestsRequest](t, f)} {
		filtered := r.GetEndpoint() == "default/web" && r.GetVerdict() == "denied"
		if !filtered || r.GetSinceUnixNs() == 0 || r.GetLast() != 3 {
			t.Errorf("asked for %v", r)
		}
	}
}
