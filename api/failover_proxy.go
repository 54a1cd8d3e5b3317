package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"

	"connectrpc.com/connect"
)

// failoverTransport sends the requests of Client.Proxy to several servers. It cannot add request ids, so it repeats only reads.
type failoverTransport struct {
	servers *servers
	next    http.RoundTripper
}

var _ http.RoundTripper = failoverTransport{}

// RoundTrip implements http.RoundTripper.
func (t failoverTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		var err error
		body, err = io.ReadAll(http.MaxBytesReader(nil, r.Body, maxMessage))
		if err = errors.Join(err, r.Body.Close()); err != nil {
			return nil, err
		}
	}
	c := t.servers.newCall(r.URL.Path, r.Header, nil)
	for {
		there, err := c.begin(r.Context())
		if err != nil {
			return nil, err
		}
		attempt := r.Clone(there)
		if len(body) > 0 {
			attempt.Body = io.NopCloser(bytes.NewReader(body))
		}
		resp, err := t.next.RoundTrip(attempt)
		if err == nil && resp.StatusCode == http.StatusServiceUnavailable {
			resp, err = nil, unavailable(resp)
		}
		again, err := c.end(r.Context(), err)
		if !again {
			return resp, err
		}
	}
}

// unavailable returns the error in a response with the status 503, and closes its body.
func unavailable(resp *http.Response) error {
	defer resp.Body.Close()
	var answer struct{ Message string }
	if json.NewDecoder(resp.Body).Decode(&answer) != nil {
		answer.Message = resp.Status
	}
	err := connect.NewWireError(connect.CodeUnavailable, errors.New(answer.Message))
	maps.Copy(err.Meta(), resp.Header)
	return err
}
