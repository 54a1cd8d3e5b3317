package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/greeting"
)

func (o *options) remoteRoute(address string) (*route, error) {
	all, err := HostPorts(address)
	if err != nil {
		return nil, err
	}
	r := &route{address: strings.Join(all, ","), url: "https://" + all[0]}
	if len(all) == 1 {
		r.transport = remoteTransports(o.remote)
		if o.pings {
			r.transport = pingedTransports(o.remote, patientPings)
		}
		r.options = []connect.ClientOption{connect.WithInterceptors(voterRetry{})}
		return r, nil
	}
	r.transport = pingedTransports(o.remote, o.times)
	r.servers = &servers{
		probes:  varvev1connect.NewAuditServiceClient(httpClient{r.transport}, r.url),
		times:   o.times,
		oneNode: o.oneNode,
		report:  o.report,
		order:   all,
		wrote:   map[string]time.Time{},
	}
	r.options = []connect.ClientOption{connect.WithInterceptors(r.servers)}
	return r, nil
}

// HostPorts is HostPort for addresses that are separated by commas. It leaves out those that occur again.
func HostPorts(addresses string) (all []string, _ error) {
	for address := range strings.SplitSeq(addresses, ",") {
		if address != addresses {
			address = strings.TrimSpace(address)
		}
		hostPort, err := HostPort(address)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(all, hostPort) {
			all = append(all, hostPort)
		}
	}
	return all, nil
}

// HostPort adds the default port of a node to an address without a port.
func HostPort(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.Trim(address, "[]"), trust.Port
	}
	_, notIP := netip.ParseAddr(host)
	if host == "" || port == "" || notIP != nil && strings.ContainsAny(host, ":/[] ") {
		return "", fmt.Errorf("address %q: is not HOST or HOST:PORT", address)
	}
	return net.JoinHostPort(host, port), nil
}

// remoteTransports is like newTransports, but with mutual TLS over TCP.
func remoteTransports(c *trust.Credentials) *transports {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	return &transports{credentials: c, newPool: func() pool {
		return pool{
			unary:   &http.Transport{DialTLSContext: tlsDialer(c, "http/1.1"), MaxIdleConnsPerHost: maxIdle, DisableCompression: true},
			streams: &http.Transport{DialTLSContext: tlsDialer(c, "h2"), Protocols: protocols, DisableCompression: true},
		}
	}}
}

// pingedTransports sends all calls over HTTP/2, whose pings tell a server that hangs from a call that takes long.
func pingedTransports(c *trust.Credentials, times serverTimes) *transports {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	return &transports{credentials: c, newPool: func() pool {
		t := &http.Transport{
			DialTLSContext:     tlsDialer(c, "h2"),
			Protocols:          protocols,
			DisableCompression: true,
			HTTP2:              times.config(),
		}
		return pool{unary: t, streams: t}
	}}
}

func tlsDialer(c *trust.Credentials, protocol string) func(context.Context, string, string) (net.Conn, error) {
	config := c.Client("")
	config.NextProtos = []string{protocol}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, 2*dialTimeout) // time for connection and handshake
		defer cancel()
		conn, err := dialTLS(ctx, network, address, config)
		if err == nil {
			return conn, nil
		}
		if errors.As(err, new(tls.RecordHeaderError)) {
			err = errors.New("the server there is not varve")
		}
		return nil, &DialError{Address: address, Remote: true, Err: dialCause(err)}
	}
}

// dialTLS is like tls.Dialer, but also works if the node has taken a late handshake for a NATS client.
func dialTLS(ctx context.Context, network, address string, config *tls.Config) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	tcp, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address) // for proxies that route by SNI; the dialer has checked the address
	secure := tls.Client(greeting.Skip(tcp), config)
	if err := secure.HandshakeContext(ctx); err != nil {
		tcp.Close()
		return nil, err
	}
	return secure, nil
}

// voterRetry is the interceptor of a client with one server. It repeats a call at a voter if that server may not make
// this change. The next call goes to that server again, since the user has chosen it.
type voterRetry struct{}

var _ connect.Interceptor = voterRetry{}

// hostKey is the context key for a host that replaces the client's address in one call.
type hostKey struct{}

// atServer returns a context whose calls go to a server.
func atServer(ctx context.Context, server string) context.Context {
	return context.WithValue(ctx, hostKey{}, server)
}

func (voterRetry) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, r)
		for _, voter := range Voters(err) {
			if resp, err = next(atServer(ctx, voter), r); !errors.As(err, new(*DialError)) {
				break
			}
		}
		return resp, err
	}
}

func (voterRetry) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (voterRetry) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// Voters returns the addresses of nodes that could answer the call, if err names them. Most errors do not.
func Voters(err error) []string {
	for _, d := range details(err) {
		if ask, ok := d.(*varvev1.AskVoters); ok {
			return ask.Addresses
		}
	}
	return nil
}
