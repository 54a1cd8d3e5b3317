package dns

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// pages starts a server for HTTP/1.1 and HTTP/2 without TLS. Its answers contain the client's address and the
// path.
func (s *stage) pages(ns *testns.NS) {
	s.Helper()
	l := s.Listen(ns, "tcp", "[::]:8080")
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		fmt.Fprintf(w, "%s %s", host, r.URL.Path)
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(l) }()
	s.Cleanup(func() { _ = server.Close() })
}

// browser returns an HTTP client in a namespace.
func (s *stage) browser(ns *testns.NS, http2 bool) *http.Client {
	transport := &http.Transport{Protocols: new(http.Protocols), DialContext: func(ctx context.Context, _, to string) (net.Conn, error) {
		at, err := netip.ParseAddrPort(to)
		if err != nil {
			return nil, err
		}
		return ns.DialTCP(ctx, at)
	}}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	s.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: limit}
}

// get sends a request, and returns status and body: "200 10.244.0.2 /public/a".
func get(c *http.Client, method string, to netip.Addr, path string) (string, error) {
	r, err := http.NewRequest(method, "http://"+netip.AddrPortFrom(to, 8080).String()+path, nil) //nolint:noctx // the client has a time limit
	if err != nil {
		return "", err
	}
	response, err := c.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", string(bytes.TrimSpace(body)))), err
}

// HTTP rules must apply to requests to and from containers, for all clients, and also if no agent runs.
func TestHTTP(t *testing.T) {
	s := newStage(t)
	api, client := s.add("default/api", "app", "api"), s.add("default/client", "app", "client")
	s.pages(api.NS)
	s.pages(s.outside)
	s.apply("http.yaml")
	for _, http2 := range []bool{false, true} {
		denied := "403 Access denied by network policy"
		if http2 {
			denied = "403"
		}
		for family := range 2 {
			inside, outside := s.browser(client.NS, http2), s.browser(s.outside, http2)
			far := site(1)[family]
			for _, c := range []struct {
				from              *http.Client
				method            string
				to                netip.Addr
				path, want, asker string
			}{
				{inside, "GET", api.addr[family], "/public/a", "200 ", client.addr[family].String()},
				{inside, "POST", api.addr[family], "/public/a", denied, ""},
				{inside, "GET", api.addr[family], "/secret", denied, ""},
				{inside, "GET", api.addr[family], "/public/%2e%2e/secret", denied, ""},
				{outside, "GET", api.addr[family], "/public/a", "200 ", outsideAddr[family].String()},
				{outside, "GET", api.addr[family], "/secret", denied, ""},
				{inside, "POST", far, "/public/b", "200 ", client.addr[family].String()},
				{inside, "GET", far, "/secret", denied, ""},
			} {
				got, err := get(c.from, c.method, c.to, c.path)
				want := c.want
				if c.asker != "" {
					want += c.asker + " " + c.path
				}
				// Outside, the client appears with an address of the node, which has two.
				got = strings.Replace(got, unboundAddr[family].String(), c.asker, 1)
				if c.to == far && c.asker != "" {
					got = strings.Replace(got, nodeAddr[family].String(), c.asker, 1)
				}
				if err != nil || got != want {
					t.Errorf("HTTP/2 %v: %s %s of %s: %q, %v; want %q", http2, c.method, c.path, c.to, got, err, want)
				}
			}
		}
	}
	s.requestsAreRecorded() // a killed agent loses the last seconds of the flow record
	s.requestsGoOn(client, api)
	s.requestsAreLogged(api)
}

// requestsGoOn sends requests while the agent is killed and restarted.
func (s *stage) requestsGoOn(client, api *pod) {
	s.Helper()
	s.proxyPID()
	var served atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i := range 4 {
		c := s.browser(client.NS, i%2 == 0)
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if got, err := get(c, "GET", api.addr[i/2], "/public/x"); err != nil || !strings.HasPrefix(got, "200 ") {
					s.Errorf("while the agent was away: %q, %v", got, err)
					return
				}
				served.Add(1)
				if i > 1 {
					c.CloseIdleConnections()
				}
				<-time.After(time.Millisecond)
			}
		})
	}
	more := func() {
		from := served.Load()
		s.Eventually("requests are served", func(context.Context) error {
			if served.Load() < from+50 && !s.Failed() {
				return errors.New("too few")
			}
			return nil
		})
	}
	more()
	s.agent.Kill()
	more()
	s.start()
	more()
	close(stop)
	wg.Wait()
}

func (s *stage) requestsAreLogged(api *pod) {
	s.Helper()
	s.Eventually("the log has the denied request", func(ctx context.Context) error {
		stream, err := s.client.HTTP.ReadRequests(ctx, connect.NewRequest(&varvev1.ReadRequestsRequest{Endpoint: api.ref, Verdict: "denied", Method: "POST"}))
		if err != nil {
			return err
		}
		defer stream.Close()
		for stream.Receive() {
			if r := stream.Msg(); r.Path == "/public/a" && r.From == "default/client" && r.Status == 403 {
				return nil
			}
		}
		return errors.Join(errors.New("it does not"), stream.Err())
	})
	v, err := s.client.Policies.Verdict(s.Context(), connect.NewRequest(&varvev1.VerdictRequest{
		From: "client", To: "api", Port: "8080/tcp", Request: &varvev1.RequestQuestion{Method: "POST", Path: "/public/a"},
	}))
	if err != nil || v.Msg.Allowed || !v.Msg.Egress.Allowed || v.Msg.Ingress.Requests != "http(GET /public/.*)" {
		s.Errorf("%v, %v", v, err)
	}
}

// requestsAreRecorded checks that the flow record has the denied request and its rule.
func (s *stage) requestsAreRecorded() {
	s.Helper()
	s.Eventually("the flow record has the denied request", func(ctx context.Context) error {
		stream, err := s.client.Flows.Observe(ctx, connect.NewRequest(&varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{
			Verdicts: []string{"DROPPED"}, ToPods: []string{"default/api"}, HttpMethods: []string{"POST"}, HttpPaths: []string{"^/public/a$"}, HttpStatuses: []string{"403"},
		}}))
		if err != nil {
			return err
		}
		defer stream.Close()
		for stream.Receive() {
			if f := stream.Msg().GetFlow(); f != nil && f.Source.Pod == "default/client" && f.Direction == "ingress" && len(f.Rules) > 0 && f.Request.Host != "" {
				return nil
			}
		}
		return errors.Join(errors.New("it does not"), stream.Err())
	})
}
