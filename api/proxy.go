package api

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httputil"
	"net/url"

	"connectrpc.com/connect"
)

// Proxy returns a handler that forwards requests to the agent unchanged, for example from a page in a
// browser. Everybody who can reach the handler has the rights of this Client. So the caller must check who
// uses it, and for which calls.
func (c *Client) Proxy() http.Handler {
	to, err := url.Parse(c.url)
	if err != nil {
		panic(err) // cannot happen: this package makes only two kinds of URLs
	}
	var transport http.RoundTripper = c.transport
	if c.servers != nil {
		transport = failoverTransport{servers: c.servers, next: c.transport}
	}
	return &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(to)
			r.Out.Header = http.Header{"Content-Type": r.In.Header["Content-Type"]}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			message := "the agent does not answer: " + err.Error()
			if old, ok := errors.AsType[*OldAgentError](err); ok {
				message = old.Error()
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusServiceUnavailable)
			_ = json.NewEncoder(w).Encode(map[string]string{"code": connect.CodeUnavailable.String(), "message": message})
		},
	}
}
