package apiroute

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"time"
)

const (
	// probePath is read from the server's database, so a server that has lost etcd fails the probe.
	probePath = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
	// maxProbeBytes limits the response to a probe.
	maxProbeBytes = 1 << 20
)

// errRetired ends a dial of a retired route. Callers would take context.Canceled for the end of their own context.
var errRetired = errors.New("no answer; the next request uses another connection")

// route has the connections to one address.
type route struct {
	target
	transport http.RoundTripper
	// retire ends the dials at once, and each connection when it is silent. So a long list can still finish.
	retire context.CancelFunc
}

func newRoute(config Config, to target) (*route, error) {
	inUse, retire := context.WithCancel(context.Background())
	transport, err := config.Transport(to.serverName, func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(inUse, cancel)()
		opened, err := config.Dial(context.WithValue(ctx, untranslatedKey{}, to.untranslated), network, address)
		if err != nil && inUse.Err() != nil {
			return nil, errRetired
		}
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: opened, retired: inUse.Done()}
		c.release = context.AfterFunc(inUse, c.limitSilence)
		return c, nil
	})
	if err != nil {
		retire()
		return nil, err
	}
	return &route{target: to, transport: transport, retire: retire}, nil
}

// probe returns the addresses of all API servers. A server that throttles or forbids the request has answered too.
func (r *route) probe(ctx context.Context) ([]netip.AddrPort, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+r.host+probePath, nil)
	if err != nil {
		return nil, err
	}
	response, err := r.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if isFailure(response.StatusCode) {
		return nil, errors.New(response.Status)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxProbeBytes))
	return serversInSlice(body), err
}

// isFailure reports whether an HTTP status says that the server is of no use to this client.
func isFailure(status int) bool {
	return status >= http.StatusInternalServerError || status == http.StatusUnauthorized
}

// conn is a connection of a route. HTTP transports always read, and close a connection when that fails.
type conn struct {
	net.Conn
	retired <-chan struct{}
	release func() bool
}

func (c *conn) limitSilence() {
	_ = c.SetReadDeadline(time.Now().Add(patience)) // it fails only if the connection is closed
}

func (c *conn) Read(b []byte) (int, error) {
	select {
	case <-c.retired:
		c.limitSilence()
	default:
	}
	return c.Conn.Read(b)
}

func (c *conn) Close() error {
	c.release()
	return c.Conn.Close()
}
