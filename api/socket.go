package api

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/apilevel"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/socket"
)

// DefaultSocket is the default path of an agent's socket.
const DefaultSocket = socket.Default

// SocketEnv is the environment variable that New reads if its address is empty.
const SocketEnv = socket.Env

// dialTimeout is how long connecting may take. On a unix socket it takes time only if the agent's queue of
// new connections is full.
const dialTimeout = 5 * time.Second

// DialError says that no agent could be reached at the socket, or over TCP. Err is the kernel's reason
// (fs.ErrNotExist, fs.ErrPermission, syscall.ECONNREFUSED, ...), or the reason why the server's certificate
// was not accepted.
type DialError struct {
	Address string
	Remote  bool // over TCP
	Err     error
}

func (e *DialError) Error() string {
	if e.Remote {
		return fmt.Sprintf("%s: %v", e.Address, e.Err)
	}
	return fmt.Sprintf("socket %s: %v", e.Address, e.Err)
}
func (e *DialError) Unwrap() error { return e.Err }

// transports sends calls over the socket without TLS. Calls with one message in each direction use HTTP/1.1,
// which takes a quarter less time than an HTTP/2 stream. All others, and gRPC, share one HTTP/2 connection.
type transports struct {
	credentials *trust.Credentials // nil for a unix socket
	newPool     func() pool
	given       http.RoundTripper // if set, it replaces the pools
	guard       *apilevel.Guard
	guardsAll   bool // else only the calls with a guardKey pass the guard

	mu    sync.Mutex
	pools []pool            // new calls use the last one; streams may still run in the others
	shown *x509.Certificate // of the last pool
}

// pool has the connections that were made with one certificate.
type pool struct {
	unary, streams *http.Transport
}

// patientPings are for a client with one agent, which has no other to turn to.
var patientPings = serverTimes{idle: 5 * time.Second, ping: 15 * time.Second}

func (t serverTimes) config() *http.HTTP2Config {
	return &http.HTTP2Config{SendPingTimeout: t.idle, PingTimeout: t.ping}
}

// maxIdle is how many unused connections are kept for later calls.
const maxIdle = 256

func newTransports(dial func(context.Context, string, string) (net.Conn, error), pings bool) *transports {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &transports{newPool: func() pool {
		if pings {
			t := &http.Transport{DialContext: dial, Protocols: protocols, DisableCompression: true, HTTP2: patientPings.config()}
			return pool{unary: t, streams: t}
		}
		return pool{
			unary:   &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxIdle, DisableCompression: true},
			streams: &http.Transport{DialContext: dial, Protocols: protocols, DisableCompression: true},
		}
	}}
}

// certificate returns the certificate for new calls, or nil.
func (t *transports) certificate() *x509.Certificate {
	if t.credentials == nil {
		return nil
	}
	return t.credentials.Certificate()
}

// current returns the pool for a new call. A renewed certificate gets a new pool, since the server checks each call
// against the certificate of its connection.
func (t *transports) current() pool {
	t.mu.Lock()
	defer t.mu.Unlock()
	certificate := t.certificate()
	if len(t.pools) == 0 || !certificate.Equal(t.shown) {
		closeIdleIn(t.pools)
		t.pools = append(t.pools, t.newPool())
		t.shown = certificate
	}
	return t.pools[len(t.pools)-1]
}

// guardKey is the context key that gives single calls the check of WithReleaseCheck.
type guardKey struct{}

// RoundTrip implements http.RoundTripper.
func (t *transports) RoundTrip(r *http.Request) (*http.Response, error) {
	if host, ok := r.Context().Value(hostKey{}).(string); ok {
		r = r.Clone(r.Context())
		r.URL.Host, r.Host = host, host
	}
	if t.guardsAll || r.Context().Value(guardKey{}) != nil {
		return t.guard.Do(r)
	}
	return t.send(r)
}

// send sends a request to the host in its URL.
func (t *transports) send(r *http.Request) (*http.Response, error) {
	if t.given != nil {
		return t.given.RoundTrip(r)
	}
	switch r.Header.Get("Content-Type") {
	case "application/proto", "application/json":
		return t.current().unary.RoundTrip(r)
	default:
		return t.current().streams.RoundTrip(r)
	}
}

// httpClient is an http.Client that adds no URL to the errors of the guard.
type httpClient struct{ transport *transports }

// Do implements connect.HTTPClient.
func (c httpClient) Do(r *http.Request) (*http.Response, error) {
	resp, err := (&http.Client{Transport: c.transport}).Do(r)
	if refusal, ok := errors.AsType[*connect.Error](err); ok {
		return nil, refusal
	}
	return resp, err
}

func (t *transports) closeIdle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	closeIdleIn(t.pools)
}

func closeIdleIn(pools []pool) {
	for _, p := range pools {
		p.unary.CloseIdleConnections()
		p.streams.CloseIdleConnections()
	}
}

// dialer returns a dial function that always connects to the socket.
func dialer(path string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		d := net.Dialer{Timeout: dialTimeout}
		conn, err := d.DialContext(ctx, "unix", path)
		if err == nil {
			return conn, nil
		}
		return nil, &DialError{Address: path, Err: dialCause(err)}
	}
}

// dialCause removes the address from a connection error, because the caller names it. Usually only the errno
// remains.
func dialCause(err error) error {
	var opErr *net.OpError
	if errors.As(err, &opErr) {
		err = opErr.Err
	}
	var sysErr *os.SyscallError
	if errors.As(err, &sysErr) {
		err = sysErr.Err
	}
	return err
}
