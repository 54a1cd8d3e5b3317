package server

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/fanin"
)

// podsProxy is a proxy that has one name, one DNS query and one HTTP request of each pod. It knows no workloads.
type podsProxy struct {
	varvev1connect.UnimplementedFQDNServiceHandler
	pods []string
}

func (p podsProxy) each(only string, fn func(pod string, timeNS int64)) {
	for i, pod := range p.pods {
		if only == "" || only == pod {
			fn(pod, int64(i+1))
		}
	}
}

func (p podsProxy) ListNames(
	_ context.Context, r *connect.Request[varvev1.ListNamesRequest],
) (*connect.Response[varvev1.ListNamesResponse], error) {
	out := new(varvev1.ListNamesResponse)
	p.each(r.Msg.Endpoint, func(pod string, _ int64) { out.Names = append(out.Names, &varvev1.KnownName{Endpoint: pod}) })
	return connect.NewResponse(out), nil
}

func (p podsProxy) ReadQuestions(
	_ context.Context, r *connect.Request[varvev1.ReadQuestionsRequest], s *connect.ServerStream[varvev1.Question],
) error {
	p.each(r.Msg.Endpoint, func(pod string, timeNS int64) { s.Send(&varvev1.Question{Endpoint: pod, TimeUnixNs: timeNS}) })
	return nil
}

func (p podsProxy) ReadRequests(
	_ context.Context, r *connect.Request[varvev1.ReadRequestsRequest], s *connect.ServerStream[varvev1.HTTPRequest],
) error {
	p.each(r.Msg.Endpoint, func(pod string, timeNS int64) { s.Send(&varvev1.HTTPRequest{From: pod, TimeUnixNs: timeNS}) })
	return nil
}

// serve returns the socket of the proxy.
func (p podsProxy) serve(t *testing.T) string {
	socket := filepath.Join(t.TempDir(), "dns.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewFQDNServiceHandler(p))
	mux.Handle(varvev1connect.NewHTTPServiceHandler(p))
	s := &http.Server{Handler: mux, Protocols: new(http.Protocols)}
	s.Protocols.SetUnencryptedHTTP2(true)
	go s.Serve(listener)
	t.Cleanup(func() { s.Close() })
	return socket
}

func TestFiltersTakeWorkloads(t *testing.T) {
	pods := []string{"default/db", "default/db-2", "default/web-7d4b9c6f5d-b2x4z", "default/web-7d4b9c6f5d-k7m2p", "default/web-admin"}
	k := newKit(t, func(c *Config) { c.DNSSocket = podsProxy{pods: pods}.serve(t) })
	for i, pod := range pods {
		k.endpoint(t, filepath.Base(pod), "any", "", byte(5+i))
		seen := time.Now().Add(time.Duration(i-60) * time.Second).UnixNano()
		k.flows.Observe(flows.Flow{Key: flows.Key{SrcName: pod, Protocol: 6, Verdict: flows.Forwarded}, FirstNS: seen, LastNS: seen, Count: 1}, 0)
	}
	ctx := t.Context()
	for name, want := range map[string][]string{"default/web": pods[2:4], "default/db": pods[:1], "workload:default/db": pods[:2]} {
		var got []string
		note := func(pod string) error {
			if pod != "" {
				got = append(got, pod)
			}
			return nil
		}
		check := func(what string, err error) {
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s of %s: %v, %v; want %v", what, name, got, err, want)
			}
			got = nil
		}
		check("flows", fanin.Relay(ctx, k.Flows.Observe, &varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{Pods: []string{name}}},
			func(r *varvev1.ObserveResponse) error { return note(r.GetFlow().GetSource().GetPod()) }))
		check("DNS queries", fanin.Relay(ctx, k.FQDN.ReadQuestions, &varvev1.ReadQuestionsRequest{Endpoint: name, Last: 2},
			func(q *varvev1.Question) error { return note(q.Endpoint) }))
		check("HTTP requests", fanin.Relay(ctx, k.HTTP.ReadRequests, &varvev1.ReadRequestsRequest{Endpoint: name},
			func(r *varvev1.HTTPRequest) error { return note(r.From) }))
		names, err := k.FQDN.ListNames(ctx, connect.NewRequest(&varvev1.ListNamesRequest{Endpoint: name}))
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range names.Msg.Names {
			note(n.Endpoint)
		}
		check("names", nil)
	}
}
