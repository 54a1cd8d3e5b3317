package trust

import (
	"bytes"
	"crypto/x509"
	"errors"
	"slices"
)

// While a cluster rotates its CA, a node has two certificates for one key: one of the old CA and one of the new CA. It
// shows both, and the other side needs to trust only one (ADR 95). Where this package takes or returns a certificate
// in DER, there may then be two: the old one, directly followed by the new one.

// maxAuthorities is how many CAs a cluster has at a time.
const maxAuthorities = 2

// parseList reads one or two certificates.
func parseList(der []byte) ([]*x509.Certificate, error) {
	list, err := x509.ParseCertificates(der)
	if err == nil && (len(list) == 0 || len(list) > maxAuthorities) {
		err = errors.New("want one certificate, or two during a rotation of the CA")
	}
	return list, err
}

func indexOf(list []*x509.Certificate, der []byte) int {
	return slices.IndexFunc(list, func(c *x509.Certificate) bool { return bytes.Equal(c.Raw, der) })
}

// Includes reports whether a list of certificates (DER) has this one.
func Includes(certificates, certificate []byte) bool {
	list, err := parseList(certificates)
	return err == nil && indexOf(list, certificate) >= 0
}

// Certificates returns the certificates (DER) of all CAs with which Issue signs for a node.
func (a *Authority) Certificates() (der []byte) {
	for _, s := range a.current() {
		der = append(der, s.certificate.Raw...)
	}
	return der
}

// WithIssuers returns a node's certificates from Issue together with their CAs, for [Key.Bundle]. A rotation may have gone on
// since Issue, so it leaves out a certificate of a retired CA, and a CA that has signed none. Both results may be empty.
func (a *Authority) WithIssuers(issued []byte) (certificates, issuers []byte) {
	list, _ := parseList(issued) // no certificate has no CA
	for _, s := range a.current() {
		for _, c := range list {
			if c.CheckSignatureFrom(s.certificate) == nil {
				certificates, issuers = append(certificates, c.Raw...), append(issuers, s.certificate.Raw...)
			}
		}
	}
	return certificates, issuers
}

// Rotate drops the CAs that are older than the one with the certificate oldest. If next is not nil, it keeps only that
// CA, and adds the newest one of next. It reports whether anything has changed.
func (a *Authority) Rotate(oldest []byte, next *Authority) bool {
	before := a.current()
	after := before
	i := slices.IndexFunc(before, func(s signer) bool { return bytes.Equal(s.certificate.Raw, oldest) })
	switch {
	case next != nil && !Includes(a.Certificates(), next.Certificate()):
		after = []signer{next.newest()}
		if i >= 0 {
			after = []signer{before[i], next.newest()}
		}
	case i > 0:
		after = before[i:]
	default:
		return false
	}
	a.signers.Store(&after)
	return true
}

// Authorities returns the certificates (DER) of all CAs that the holder trusts.
func (c *Credentials) Authorities() (der []byte) {
	for _, ca := range c.current().authorities {
		der = append(der, ca.Raw...)
	}
	return der
}

// Since returns a Bundle without the CAs that are older than the one with the certificate oldest; nil if there are none.
func (c *Credentials) Since(oldest []byte) ([]byte, error) {
	own := c.current()
	i := indexOf(own.authorities, oldest)
	if i <= 0 {
		return nil, nil
	}
	return own.key.Bundle(own.certificate.Certificate[i], oldest)
}

// CheckPeer returns an error unless the holder trusts the certificates that the other side of a connection has shown.
func (c *Credentials) CheckPeer(peer []*x509.Certificate) error {
	return checkPeer(peer, c.current().authorities, x509.ExtKeyUsageClientAuth)
}

// IssuedBy reports whether the other side of a connection has shown a certificate of this CA (DER).
func IssuedBy(peer []*x509.Certificate, authority []byte) bool {
	roots, err := parseList(authority)
	return err == nil && checkPeer(peer, roots, x509.ExtKeyUsageClientAuth) == nil
}

// ShownAuthorities returns the CAs (DER) at the end of a node's chain that have issued its certificates.
func ShownAuthorities(peer []*x509.Certificate) (der []byte) {
	for i := range min(len(peer)/2, maxAuthorities) {
		if ca := peer[len(peer)-1-i]; checkPeer(peer, []*x509.Certificate{ca}, x509.ExtKeyUsageServerAuth) == nil {
			der = append(der, ca.Raw...)
		}
	}
	return der
}

// NextAuthorities returns the CAs (DER) to trust for another cluster, after one of its nodes has shown some. A node that
// shows two CAs has begun a rotation, and one that shows only the new CA has ended it. A node that is behind changes
// nothing, so a retired CA never comes back.
func NextAuthorities(shown, trusted []byte) []byte {
	known, err := parseList(trusted)
	has, shownErr := parseList(shown) // an invalid list changes no trust
	if err != nil || shownErr != nil {
		return trusted
	}
	if i := indexOf(known, has[0].Raw); i < 0 || (i == 0 && len(has) == 1) {
		return trusted
	}
	return shown
}

// sameHolder reports whether two certificates have the same key, id and dates. A handshake proves only the key of the
// first certificate, and callers read only that one.
func sameHolder(a, b *x509.Certificate) bool {
	x, _ := IDOf(a) // callers refuse a certificate without an id
	y, _ := IDOf(b) // as for x
	sameDates := a.NotBefore.Equal(b.NotBefore) && a.NotAfter.Equal(b.NotAfter)
	return x == y && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo) && sameDates
}
