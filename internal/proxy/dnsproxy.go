package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/verdict"
)

// This file calls the process that runs the node's DNS and HTTP proxies.

// DNSNames is the part of server.Names that this package calls.
type DNSNames interface {
	Learned(ctx context.Context, of fsm.EndpointRef, addr netip.Addr, name string) ([]verdict.LearnedAddress, error)
}

// DNSClient calls this node's DNS proxy.
type DNSClient struct {
	Node   string
	Socket string       // "": there is no proxy
	HTTP   *http.Client // nil: there is no proxy
	Names  DNSNames     // nil: there is no proxy
	Logger *slog.Logger
}

// HTTPClient returns the client for [DNSClient.HTTP]: nil if socket is "".
func HTTPClient(socket string) *http.Client {
	if socket == "" {
		return nil
	}
	return &http.Client{Transport: transport(socket)}
}

// ErrNoProxy is the error for calls that need the proxy on a node without one.
var ErrNoProxy = apierr.FailedPrecondition("this node has no DNS proxy")

// DNSHost is the host name in requests that are forwarded to the DNS proxy.
const DNSHost = "dns-proxy"

// transport connects to the DNS proxy's socket.
func transport(socket string) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Transport{
		Protocols: protocols,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}
}

// Forward forwards calls unchanged to the proxy. Every client of this server may make these calls.
func (c *DNSClient) Forward() http.Handler {
	if c.Socket == "" {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = connect.NewErrorWriter().Write(w, r, ErrNoProxy) // fails only if the client has gone
		})
	}
	writer := connect.NewErrorWriter()
	return &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: DNSHost}) },
		Transport:     transport(c.Socket),
		FlushInterval: -1, // flush at once, because of streams
		ErrorLog:      slog.NewLogLogger(c.Logger.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if errors.Is(err, context.Canceled) {
				return
			}
			err = fmt.Errorf("the DNS proxy does not answer on %s: %w", c.Socket, err)
			_ = writer.Write(w, r, connect.NewError(connect.CodeUnavailable, err)) // fails only if the client has gone
		},
	}
}

// DNSTimeout is how long the server waits for the DNS proxy when it asks for addresses that the log may not
// have yet.
const DNSTimeout = time.Second

// Learned asks the DNS proxy which addresses an endpoint of this node learned for an address or a name. The
// proxy knows them before the log. If it does not answer, Learned returns none.
func (c *DNSClient) Learned(ctx context.Context, e *fsm.Endpoint, addr netip.Addr, name string) []verdict.LearnedAddress {
	if c.Names == nil || e == nil || e.Node != c.Node {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, DNSTimeout)
	defer cancel()
	learned, err := c.Names.Learned(ctx, e.Ref, addr, name)
	if err != nil {
		c.Logger.Debug("the DNS proxy does not answer; using only the addresses in the log", "error", err)
	}
	return learned
}
