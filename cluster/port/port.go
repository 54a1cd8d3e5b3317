// Package port serves the one TCP port of a node, for other nodes and for remote clients.
// Every connection uses TLS 1.3, and ALPN says what it is for. A client without a certificate
// of the cluster can only ask to join.
package port

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/timing"
)

// Default is the default port number.
const Default = trust.Port

// Protocols of connections.
const (
	Raft = "varve-raft" // between voters
	Log  = "varve-log"  // records for workers
	API  = "h2"         // or http/1.1, which a client need not name
	Join = "varve-join" // HTTP/1.1 with the services that need a token and no certificate
	Mesh = "varve-mesh" // HTTP/1.1 for nodes of other clusters
	NATS = "nats"       // readers with a NATS client, who name no protocol or Log; the port has sent them INFO

	http1 = "http/1.1"
)

// withCertificate are the protocols that need a certificate of this cluster. Every node offers all of them,
// even if it does not serve them, so that strangers cannot find out which nodes vote.
var withCertificate = []string{API, http1, Raft, Log}

// keepAlive detects a vanished peer within half a minute.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}

// revokedGrace is how long the connection of a client stays open after its CA was retired.
const revokedGrace = 10 * time.Second

// Port accepts connections and passes each to the Listener of its protocol. It also connects to other nodes.
type Port struct {
	listener    net.Listener
	credentials *trust.Credentials
	logger      *slog.Logger
	protocols   map[string]*listener
	anonymous   anonymousConns
	handshakes  handshakes
	peers       peers
	sightings   sightings
	calls       calls
	foreign     atomic.Pointer[func([]*x509.Certificate) error]
	guard       guard
	open        context.Context // ends when the port closes
	end         context.CancelFunc
	accepting   sync.WaitGroup
}

// Config has the settings of a port.
type Config struct {
	Address     string // "HOST:PORT" or ":PORT"
	Credentials *trust.Credentials
	Logger      *slog.Logger
	Socket      net.ListenConfig // options for the socket
	Guard       guard            // refuses clones of other nodes; nil admits all peers
}

// Listen opens the port. Connections wait until their Listener accepts them.
func Listen(ctx context.Context, c Config) (*Port, error) {
	if c.Guard == nil {
		c.Guard = noGuard{}
	}
	c.Socket.KeepAliveConfig = keepAlive
	l, err := c.Socket.Listen(ctx, "tcp", c.Address)
	if err != nil {
		return nil, err
	}
	p := &Port{
		listener: l, credentials: c.Credentials, logger: c.Logger,
		protocols: map[string]*listener{}, guard: c.Guard, calls: calls{began: map[netip.Addr]time.Time{}},
	}
	p.open, p.end = context.WithCancel(context.Background())
	for _, name := range []string{Raft, Log, API, Join, Mesh, NATS} {
		p.protocols[name] = newListener(l.Addr())
	}
	p.protocols[http1] = p.protocols[API]
	p.accepting.Go(p.accept)
	return p, nil
}

// Addr returns the address of the port.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Listener returns a listener for one protocol. Its connections are *tls.Conn after their handshake, as
// net/http needs them. When the listener is closed, the port refuses this protocol.
func (p *Port) Listener(protocol string) net.Listener {
	l := p.protocols[protocol]
	if l == nil {
		panic(fmt.Sprintf("port: protocol %q is unknown", protocol))
	}
	return l
}

// Clusters returns the listener for nodes of other clusters, with the protocol Mesh. check decides whose
// certificates are accepted. A port without this listener refuses all of them.
func (p *Port) Clusters(check func([]*x509.Certificate) error) net.Listener {
	p.foreign.Store(&check)
	return p.Listener(Mesh)
}

// Drop closes all connections to and from the peer with an id. The caller must first make sure that new ones
// are refused.
func (p *Port) Drop(id string) { p.peers.drop(id) }

// DropUntrusted closes the connections of peers that have shown only a certificate of a CA that was retired since.
// The log has revoked such a certificate of a client, so the API first gets time to tell the client that.
func (p *Port) DropUntrusted() {
	for _, c := range p.peers.all() {
		switch {
		case p.trusts(c):
		case isNode(c.shown[0]):
			_ = c.Close()
		default:
			time.AfterFunc(revokedGrace, func() { _ = c.Close() })
		}
	}
}

// trusts checks a connection again. A handshake that ends after DropUntrusted may have begun before it.
func (p *Port) trusts(c *conn) bool { return c.shown == nil || p.credentials.CheckPeer(c.shown) == nil }

// Close closes the port and all its connections.
func (p *Port) Close() error {
	p.end()
	err := p.listener.Close()
	for _, l := range p.protocols {
		l.Close()
	}
	p.anonymous.close()
	p.peers.close()
	p.accepting.Wait()
	return err
}

// accept runs until the port closes.
func (p *Port) accept() {
	backoff := timing.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	for {
		raw, err := p.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			// Usually there are no free file descriptors; wait until others are closed.
			pause := backoff.Next()
			p.logger.Warn("a connection could not be accepted", "error", err, "again in", pause)
			timing.Sleep(p.open, pause)
			continue
		}
		backoff.Reset()
		from := prefixOf(raw.RemoteAddr(), 128) // a whole address, because nodes may share a /64 and must not block each other
		if ok, begins := p.handshakes.allow(from, time.Now()); !ok {
			if begins {
				p.logger.Warn("an address connects too often and has to wait", "network", from, "a second", handshakesPerSecond)
			}
			raw.Close()
			continue
		}
		c := newConn(raw)
		p.anonymous.add(c)
		p.accepting.Go(func() { p.handshake(c) })
	}
}

// handshake makes the handshake, and passes the connection to its protocol. Machines that want to join stay in
// the list of anonymous connections, because they have no certificate.
func (p *Port) handshake(c *conn) {
	defer p.anonymous.remove(c)
	plain, greeted, err := greet(c)
	if err != nil {
		c.Close()
		return
	}
	secure := tls.Server(plain, p.config(c))
	if err := secure.Handshake(); err != nil {
		p.logger.Debug("a connection was refused", "from", c.RemoteAddr(), "error", err)
		c.Close()
		return
	}
	state := secure.ConnectionState()
	if state.NegotiatedProtocol == Join {
		p.protocols[Join].deliver(secure, c)
		<-c.done
		return
	}
	id, err := trust.IDOf(state.PeerCertificates[0])
	admitted := err == nil
	if admitted && state.NegotiatedProtocol != Mesh {
		c.shown = state.PeerCertificates
		p.anonymous.remove(c) // the guard may take longer than a stranger gets
		admitted = p.admit(secure, id, c.offered)
	}
	if !admitted || !p.peers.add(id, c) || !p.trusts(c) {
		c.Close()
		return
	}
	p.anonymous.remove(c)
	p.sightings.connected(id, c.RemoteAddr())
	protocol, err := route(secure, greeted)
	if err != nil || p.protocols[protocol] == nil { // the guard may have chosen the protocol
		c.Close()
		return
	}
	p.protocols[protocol].deliver(secure, c)
}

// config returns the TLS configuration for a client. All protocols except Join need a certificate. That of a node
// may have expired (ADR 23); the API checks those of other clients for each call.
func (p *Port) config(c *conn) *tls.Config {
	known := p.credentials.Server()
	known.NextProtos = withCertificate
	known.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c.offered = hello.SupportedProtos
		if protocol := p.guard.Choose(hello); protocol != "" {
			guarded := p.credentials.Server()
			guarded.NextProtos = []string{protocol}
			return guarded, nil
		}
		if check := p.foreign.Load(); check != nil && slices.Equal(hello.SupportedProtos, []string{Mesh}) {
			other := p.credentials.Server()
			other.NextProtos = []string{Mesh}
			other.VerifyConnection = func(s tls.ConnectionState) error { return (*check)(s.PeerCertificates) }
			return other, nil
		}
		if !slices.Equal(hello.SupportedProtos, []string{Join}) {
			return nil, nil
		}
		joining := p.credentials.Server()
		joining.NextProtos = []string{Join}
		joining.ClientAuth, joining.VerifyConnection = tls.NoClientCert, nil
		return joining, nil
	}
	return known
}
