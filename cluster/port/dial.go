package port

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/greeting"
	"github.com/varve-net/varve/internal/x/mark"
)

// dialTime is how long connecting and the TLS handshake may take.
const dialTime = 10 * time.Second

// Dial connects to another node for a protocol. The node must have the id, if that is not empty. If the node
// refuses this node's certificate, only the first read returns the error. If the node does not answer at the address,
// Dial also tries where it was last seen.
func (p *Port) Dial(ctx context.Context, address, protocol, id string) (*tls.Conn, error) {
	return dialAny(ctx, p.sightings.addresses(id, address), func(ctx context.Context, address string) (*tls.Conn, error) {
		return p.dialAt(ctx, address, protocol, id)
	})
}

func (p *Port) dialAt(ctx context.Context, address, protocol, id string) (*tls.Conn, error) {
	config := p.credentials.Client(id)
	p.guard.Introduce(config, id, address)
	raw, secure, err := dial(ctx, address, protocol, config, p.calls.control)
	if err != nil {
		return nil, err
	}
	raw.shown = secure.ConnectionState().PeerCertificates
	peer, err := trust.IDOf(raw.shown[0])
	if err == nil && (!p.peers.add(peer, raw) || !p.trusts(raw)) {
		err = net.ErrClosed
	}
	if err != nil {
		raw.Close()
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	return secure, nil
}

// DialToJoin connects with the protocol Join, and a token instead of credentials.
func DialToJoin(ctx context.Context, address string, token trust.Token) (*tls.Conn, error) {
	_, secure, err := dial(ctx, address, Join, token.Client(), mark.Cluster)
	return secure, err
}

// Client returns an HTTP client that sends one request over a connection.
func Client(c net.Conn) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }, DisableKeepAlives: true,
	}}
}

// DialCluster connects to a node of another cluster with the protocol Mesh. authority is the certificate
// (DER) of that cluster's authority.
func (p *Port) DialCluster(ctx context.Context, address string, authority []byte) (*tls.Conn, error) {
	_, secure, err := dial(ctx, address, Mesh, p.credentials.ClientOf(authority), p.calls.control)
	return secure, err
}

// control prepares a socket.
type control func(network, address string, raw syscall.RawConn) error

func dial(ctx context.Context, address, protocol string, config *tls.Config, prepare control) (*conn, *tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	dialer := net.Dialer{KeepAliveConfig: keepAlive, Control: prepare}
	tcp, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, nil, err
	}
	raw := newConn(tcp)
	config.NextProtos = append([]string{protocol}, config.NextProtos...)
	secure := tls.Client(greeting.Skip(raw), config)
	if err := secure.HandshakeContext(ctx); err != nil {
		raw.Close()
		if errors.As(err, new(tls.RecordHeaderError)) {
			err = errors.New("the server there is not varve")
		}
		return nil, nil, fmt.Errorf("%s: %w", address, err)
	}
	return raw, secure, nil
}
