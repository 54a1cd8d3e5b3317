package l7

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"
)

// recordHandshake is the first byte of a TLS connection (RFC 8446, 5.1).
const recordHandshake = 22

// accessDenied is the TLS alert access_denied.
var accessDenied = []byte{21, 3, 1, 0, 2, 2, 49}

// serveTLS passes on a connection if policy allows the server name in it. The proxy does not decrypt
// anything.
func (c *conn) serveTLS(ctx context.Context) {
	start := time.Now()
	name, err := readServerName(&peeker{stream: c.client})
	e := &Entry{Time: start, Protocol: protocolTLS, Host: name}
	c.complete(e)
	answer := c.ruling().ServerName(name)
	if err != nil && !answer.Audited {
		answer.Allowed = false
		e.Problem = err.Error()
	}
	e.judged(&answer)
	if !answer.Allowed {
		c.proxy.observe(e)
		_, _ = c.client.Write(accessDenied)
		_ = c.client.CloseWrite()
		_ = c.client.SetReadDeadline(time.Now().Add(lingerTime))
		_, _ = io.Copy(io.Discard, io.LimitReader(c.client.TCPConn, bufferSize))
		return
	}
	c.setRecheck(func() bool { return c.ruling().ServerName(name).Allowed })
	err = c.dial(ctx)
	if err != nil {
		e.Problem = err.Error()
	}
	e.LatencyNS = time.Since(start).Nanoseconds()
	c.proxy.observe(e)
	if err != nil {
		c.abort()
		return
	}
	c.tunnel()
}

// peeker reads from a stream without consuming the data.
type peeker struct {
	*stream
	at int
}

// maxHello is the largest ClientHello. It may be split into several records and packets.
const maxHello = 64 << 10

// Read implements io.Reader.
func (p *peeker) Read(b []byte) (int, error) {
	if p.at == len(p.rest()) {
		if err := p.fill(maxHello); err != nil {
			return 0, err
		}
	}
	n := copy(b, p.rest()[p.at:])
	p.at += n
	return n, nil
}

// errSeen ends the handshake after its first message.
var errSeen = errors.New("seen")

// readServerName reads a ClientHello and returns the server name in it, or "".
func readServerName(r io.Reader) (string, error) {
	var name string
	err := tls.Server(readOnlyConn{r}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		name = hello.ServerName
		return nil, errSeen
	}}).Handshake()
	if errors.Is(err, errSeen) {
		return name, nil
	}
	return "", err
}

// readOnlyConn is a connection that ignores writes.
type readOnlyConn struct{ io.Reader }

var _ net.Conn = readOnlyConn{}

func (readOnlyConn) Write(b []byte) (int, error)      { return len(b), nil }
func (readOnlyConn) Close() error                     { return nil }
func (readOnlyConn) LocalAddr() net.Addr              { return nil }
func (readOnlyConn) RemoteAddr() net.Addr             { return nil }
func (readOnlyConn) SetDeadline(time.Time) error      { return nil }
func (readOnlyConn) SetReadDeadline(time.Time) error  { return nil }
func (readOnlyConn) SetWriteDeadline(time.Time) error { return nil }
