package events

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/access"
)

// httpClient makes the calls of one NATS connection.
type httpClient struct {
	peer    *access.Peer
	auth    access.Authenticator
	handler http.Handler
}

// HTTPClient returns the Client for a peer with a certificate. Its calls go to handler, which must serve them with the
// rights of that peer.
func HTTPClient(peer *access.Peer, auth access.Authenticator, handler http.Handler) NATSClient {
	return httpClient{peer, auth, handler}
}

func (c httpClient) ID() string {
	id, _ := trust.IDOf(c.peer.Certificate) // the port refuses a certificate without an id
	return id
}

func (c httpClient) Check() error {
	_, err := c.auth.LookupCertificate(c.peer.Certificate)
	return err
}

// procedureOf returns the path of a method, given its full name.
func procedureOf(subject string) string {
	dot := strings.LastIndex(subject, ".")
	return "/" + subject[:max(dot, 0)] + "/" + subject[dot+1:]
}

func (httpClient) Method(subject string) (streams bool, err error) {
	procedure := procedureOf(subject)
	m := access.MethodOf(procedure)
	if m == nil || string(m.FullName()) != subject {
		return false, connect.NewError(connect.CodeUnimplemented,
			fmt.Errorf("subject %.80q: is no method of the API; to follow the log, send a request to varve.v1.LogService.Subscribe", subject))
	}
	if !access.ReadsOnly(procedure) || m.IsStreamingClient() {
		return false, access.Denied("over NATS you may only read; call %s over HTTPS", m.Name())
	}
	return m.IsStreamingServer(), nil
}

func (c httpClient) Call(ctx context.Context, subject string, request []byte, send func([]byte) error) {
	if len(request) == 0 {
		request = []byte("{}")
	}
	r := &http.Request{
		Method: http.MethodPost, URL: &url.URL{Path: procedureOf(subject)}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{"Content-Type": {"application/json"}},
		Body:   io.NopCloser(bytes.NewReader(request)), ContentLength: int64(len(request)),
	}
	w := &responseWriter{header: http.Header{}, status: http.StatusOK, send: send, streams: access.MethodOf(r.URL.Path).IsStreamingServer()}
	defer func() {
		if recover() != nil { // serving.LogPanics has logged it
			_ = send(NATSFailure(connect.NewError(connect.CodeInternal, fmt.Errorf("%s failed; see the agent's log", subject)))) // last message
		}
	}()
	c.handler.ServeHTTP(w, r.WithContext(ctx))
	// The call is over, so a failure of send changes nothing.
	switch {
	case w.status == http.StatusOK && w.streams:
	case w.status == http.StatusOK:
		_ = send(w.body) // the last message fails only if the client has gone
	case w.header.Get("Content-Type") == "application/json":
		_ = send(fmt.Appendf(nil, `{"error":%s}`, w.body)) // last message
	default:
		_ = send(NATSFailure(connect.NewError(connect.CodeUnimplemented, fmt.Errorf("%s: %s", subject, bytes.TrimSpace(w.body))))) // last message
	}
}

// responseWriter sends each line of a stream as a message. It collects all other responses in body.
type responseWriter struct {
	header  http.Header
	status  int
	streams bool
	send    func([]byte) error
	body    []byte
}

func (w *responseWriter) Header() http.Header { return w.header }

func (w *responseWriter) WriteHeader(status int) { w.status = status }

func (w *responseWriter) Write(p []byte) (int, error) {
	if w.streams && w.status == http.StatusOK { // lineWriter writes one line at a time
		return len(p), w.send(bytes.TrimSuffix(p, []byte("\n")))
	}
	w.body = append(w.body, p...)
	return len(p), nil
}
