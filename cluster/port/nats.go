package port

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"

	"github.com/varve-net/varve/internal/x/greeting"
)

// greet sends NATS' first line to a client that waits for it before the TLS handshake.
func greet(c net.Conn) (_ net.Conn, greeted bool, err error) {
	c, greeted, err = greeting.Await(c)
	if greeted && err == nil {
		_, err = io.WriteString(c, greeting.Line)
	}
	return c, greeted, err
}

// route returns the protocol of a client with a certificate. NATS clients name no protocol, like some HTTP clients, but
// they have waited for the greeting. One that begins with TLS must name Log, and gets the greeting now.
func route(secure *tls.Conn, greeted bool) (string, error) {
	state := secure.ConnectionState()
	switch p := state.NegotiatedProtocol; {
	case p != "" && (p != Log || isNode(state.PeerCertificates[0])):
		return p, nil
	case greeted:
		return NATS, nil
	case p == "":
		return API, nil
	}
	_, err := io.WriteString(secure, greeting.Line)
	return NATS, err
}

// isNode reports whether a certificate is a node's. Only a node has a server's certificate.
func isNode(c *x509.Certificate) bool {
	return slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
}
