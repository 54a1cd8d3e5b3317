package nodes

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// The code in handover*.go copies the log of a worker to a machine that may vote, after all voters are gone (ADR 128).
// Nobody can issue certificates then. So each side makes a key, and the orchestrator tells the other side its hash.

// connectTimeout limits the TCP and TLS handshakes.
const connectTimeout = 5 * time.Second

// HandoverKey identifies one side. It is never stored.
type HandoverKey struct {
	certificate tls.Certificate
	pin         string
}

// NewKey makes a key.
func NewKey() (HandoverKey, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return HandoverKey{}, err
	}
	template := new(x509.Certificate)
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	return HandoverKey{tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, pinOf(der)}, err
}

// Pin returns the hash by which the other side knows the key.
func (k HandoverKey) Pin() string { return k.pin }

func pinOf(der []byte) string { return fmt.Sprintf("%x", sha256.Sum256(der)) }

var errOtherKey = errors.New("the other machine does not have the key that its Node names")

// config accepts only the peer with a pin, as a client or as a server.
func (k HandoverKey) config(pin string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{k.certificate},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true, // the sender reads nothing, and unread data would make its kernel reset the connection
		InsecureSkipVerify:     true, // the pin replaces a CA
		VerifyConnection: func(s tls.ConnectionState) error {
			if pinOf(s.PeerCertificates[0].Raw) != pin {
				return errOtherKey
			}
			return nil
		},
	}
}

// Accept returns the first connection of the peer with a pin, and closes l. Other nodes may connect, too, because they
// look for their voters.
func (k HandoverKey) Accept(ctx context.Context, l net.Listener, pin string) (net.Conn, error) {
	var running sync.WaitGroup
	defer running.Wait()
	defer l.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	proven := make(chan net.Conn)
	greet := func(c *tls.Conn) {
		ctx, stop := context.WithTimeout(ctx, connectTimeout)
		defer stop()
		if c.HandshakeContext(ctx) == nil {
			select {
			case proven <- c:
				return
			case <-ctx.Done():
			}
		}
		c.Close()
	}
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				cancel(err)
				return
			}
			running.Go(func() { greet(tls.Server(c, k.config(pin))) })
		}
	})
	select {
	case c := <-proven:
		return c, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Dial connects to the peer with a pin.
func (k HandoverKey) Dial(ctx context.Context, address, pin string) (net.Conn, error) {
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: connectTimeout}, Config: k.config(pin)}
	return dialer.DialContext(ctx, "tcp", address)
}
