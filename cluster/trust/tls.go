package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// ErrOtherAuthority is returned by a handshake if another authority issued the other side's certificate. Then
// it belongs to another cluster, or to none.
var ErrOtherAuthority = errors.New("its certificate was not issued by this cluster's authority")

// Server returns the configuration for a server. It accepts clients with a certificate from the authority,
// even if that has expired. The caller must call CheckTime for each call, since a connection may be open for
// longer than the certificate is valid. The caller also sets the protocols.
func (c *Credentials) Server() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true, // a resumed session would use old credentials
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &c.current().certificate, nil },
		ClientAuth:             tls.RequireAnyClientCert,
		VerifyConnection:       func(s tls.ConnectionState) error { return c.CheckPeer(s.PeerCertificates) },
	}
}

// Client returns the configuration for a client. The server must be a node of the cluster, with the given id
// if that is not empty. Its host name does not matter, because a node may have several.
//
// The dates in the certificate of a node with the given id do not matter, since the caller knows that it belongs to the
// cluster. Only a leader renews certificates, so a cluster that was off for a month, or whose clocks were wrong, could
// otherwise never elect one.
func (c *Credentials) Client(id string) *tls.Config {
	config := clientConfig(func(peer []*x509.Certificate) error {
		if err := checkPeer(peer, c.current().authorities, x509.ExtKeyUsageServerAuth); err != nil {
			return err
		}
		if err := checkClock(peer[0], time.Now()); err != nil && id == "" {
			return err
		}
		got, err := IDOf(peer[0])
		if err == nil && id != "" && got != id {
			err = fmt.Errorf("node %s answers there, not %s: does another machine have the address now?", got, id)
		}
		return err
	})
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current().certificate, nil }
	return config
}

// ClientOf returns the configuration for connections to a node of another cluster, given the certificate
// (DER) of its authority.
func (c *Credentials) ClientOf(authority []byte) *tls.Config {
	config := clientConfig(func(peer []*x509.Certificate) error { return CheckNodeOf(peer, authority) })
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current().certificate, nil }
	return config
}

// CheckNodeOf returns an error unless the certificates belong to a node of the cluster with this authority
// (DER), and are valid now.
func CheckNodeOf(peer []*x509.Certificate, authority []byte) error {
	roots, err := parseList(authority)
	if err != nil {
		return err
	}
	return checkServer(peer, roots)
}

// Client returns the configuration for a machine without credentials. The server must be a node of the
// token's cluster.
func (t Token) Client() *tls.Config {
	return clientConfig(func(peer []*x509.Certificate) error {
		authority, err := t.pinned(peer)
		if err != nil {
			return err
		}
		return checkServer(peer, []*x509.Certificate{authority})
	})
}

// AnonymousClient returns a configuration that shows no certificate, and accepts each server. Send nothing with it.
func AnonymousClient() *tls.Config {
	return clientConfig(func([]*x509.Certificate) error { return nil })
}

// clientConfig returns a client configuration in which only check decides whether to accept the server.
func clientConfig(check func(peer []*x509.Certificate) error) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the certificate instead, without the host name
		VerifyConnection:   func(s tls.ConnectionState) error { return check(s.PeerCertificates) },
	}
}

func checkServer(peer, authorities []*x509.Certificate) error {
	if err := checkPeer(peer, authorities, x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	return checkClock(peer[0], time.Now())
}

// checkPeer returns an error unless one of the authorities issued a certificate of the peer for this use. It does not
// check the time.
func checkPeer(peer, authorities []*x509.Certificate, use x509.ExtKeyUsage) error {
	if len(peer) == 0 {
		return errors.New("it has no certificate")
	}
	roots := x509.NewCertPool()
	for _, authority := range authorities {
		root := *authority
		root.NotBefore, root.NotAfter = time.Time{}, never // a clock near 1970 issues certificates that begin before their CA
		roots.AddCert(&root)
	}
	options := x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{use}, CurrentTime: peer[0].NotBefore}
	_, err := peer[0].Verify(options)
	if err != nil && len(peer) > 1 && sameHolder(peer[0], peer[1]) {
		_, err = peer[1].Verify(options)
	}
	if invalid := (x509.CertificateInvalidError{}); errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage {
		return errors.New("its certificate is for a client, not for a node")
	}
	if err != nil {
		return fmt.Errorf("%w (%w)", ErrOtherAuthority, err)
	}
	return nil
}
