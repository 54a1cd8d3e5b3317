package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
)

// backdated is how long before its issue a certificate becomes valid. So machines with wrong clocks can still
// connect, and find out how far the clocks differ.
const backdated = 24 * time.Hour

// The certificate of an authority never expires (RFC 5280, 4.1.2.5); an authority ends when it is replaced.
// So the certificate does not show how old the cluster is.
var (
	always = time.Unix(0, 0)
	never  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// loopback are host names that every node's certificate has in addition to its own. So clients can also
// connect through a forwarded port, for example with ssh.
var loopback = []string{"localhost", "127.0.0.1", "::1"}

// Authority issues the certificates of one cluster. Somebody who has its key can admit anyone, so only voters
// have it. It is safe for concurrent use, but only one goroutine at a time may call Rotate.
type Authority struct {
	signers atomic.Pointer[[]signer] // during a rotation, the old CA and then the new one
}

// signer is one CA.
type signer struct {
	key         *ecdsa.PrivateKey
	certificate *x509.Certificate
}

func authorityOf(signers ...signer) *Authority {
	a := new(Authority)
	a.signers.Store(&signers)
	return a
}

func (a *Authority) current() []signer { return *a.signers.Load() }

func (a *Authority) newest() signer {
	all := a.current()
	return all[len(all)-1]
}

// NewAuthority makes the certificate authority of a new cluster. Its certificate does not contain the
// cluster's name, because every server shows it to strangers.
func NewAuthority() (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "varve"},
		NotBefore:             always,
		NotAfter:              never,
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	certificate, err := x509.ParseCertificate(der)
	return authorityOf(signer{key, certificate}), err
}

// Load reads an authority that Save wrote. The error is fs.ErrNotExist if there is none.
func Load(path string) (*Authority, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	a, err := ParseAuthority(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return a, nil
}

// Save keeps the authority in a file that only its owner can read.
func (a *Authority) Save(path string) error {
	b, err := a.Encode()
	if err != nil {
		return err
	}
	return writeSecret(path, b)
}

// Encode returns the authority with its key in PEM. Only other voters may get it.
func (a *Authority) Encode() ([]byte, error) {
	var out []byte
	for _, s := range a.current() {
		b, err := encodePEM(s.key, s.certificate.Raw)
		if err != nil {
			return nil, err
		}
		out = append(out, b...)
	}
	return out, nil
}

// ParseAuthority is the inverse of Encode.
func ParseAuthority(b []byte) (*Authority, error) {
	keys, certificates, err := parsePEM(b)
	if err != nil {
		return nil, err
	}
	var signers []signer
	for i, c := range certificates {
		if len(keys) != len(certificates) || i >= maxAuthorities || !c.IsCA || !keys[i].PublicKey.Equal(c.PublicKey) {
			return nil, errors.New("does not contain an authority's key and certificate; copy the file from another voter")
		}
		if err := c.CheckSignatureFrom(c); err != nil {
			return nil, fmt.Errorf("has a damaged certificate; copy the file from another voter or a backup: %w", err)
		}
		signers = append(signers, signer{keys[i], c})
	}
	return authorityOf(signers...), nil
}

// Certificate returns the authority's own certificate in DER; during a rotation, that of the new CA. It is not secret.
func (a *Authority) Certificate() []byte { return a.newest().certificate.Raw }

// Issue makes a certificate in DER for a public key as Key.Public returns it. A node's certificate has hosts:
// the names and addresses under which others connect to it. A certificate without hosts is for a client. It
// is accepted only if the log has the id. During a rotation, a node gets a certificate of each CA, and a client only
// one of the new CA.
func (a *Authority) Issue(public []byte, id string, hosts []string, lifetime time.Duration) ([]byte, error) {
	if err := checkID(id); err != nil {
		return nil, err
	}
	key, err := x509.ParsePKIXPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("public key: %w", err)
	}
	if k, ok := key.(*ecdsa.PublicKey); !ok || k.Curve != elliptic.P256() {
		return nil, errors.New("public key: is not an ECDSA key with P-256")
	}
	now := time.Now()
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: id},
		URIs:        []*url.URL{idURL(id)},
		NotBefore:   now.Add(-backdated),
		NotAfter:    now.Add(lifetime),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	signers := a.current()
	if len(hosts) == 0 {
		signers = signers[len(signers)-1:]
	} else {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		addHosts(template, hosts)
		addHosts(template, loopback)
	}
	var out []byte
	for _, s := range signers {
		der, err := x509.CreateCertificate(rand.Reader, template, s.certificate, key, s.key)
		if err != nil {
			return nil, err
		}
		out = append(out, der...)
	}
	return out, nil
}

func addHosts(c *x509.Certificate, hosts []string) {
	for _, h := range hosts {
		if ip, err := netip.ParseAddr(h); err == nil {
			c.IPAddresses = append(c.IPAddresses, ip.AsSlice())
		} else {
			c.DNSNames = append(c.DNSNames, h)
		}
	}
}

const (
	pemKey         = "PRIVATE KEY"
	pemCertificate = "CERTIFICATE"
)

// encodePEM writes the key after the first certificate, where curl and OpenSSL look for both.
func encodePEM(key *ecdsa.PrivateKey, certificates ...[]byte) ([]byte, error) {
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	for i, c := range certificates {
		_ = pem.Encode(&out, &pem.Block{Type: pemCertificate, Bytes: c}) // writing to a buffer never fails
		if i == 0 {
			_ = pem.Encode(&out, &pem.Block{Type: pemKey, Bytes: private})
		}
	}
	return out.Bytes(), nil
}

func parsePEM(b []byte) (keys []*ecdsa.PrivateKey, certificates []*x509.Certificate, err error) {
	for block, rest := pem.Decode(b); block != nil; block, rest = pem.Decode(rest) {
		switch block.Type {
		case pemKey:
			k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
			if err != nil {
				return nil, nil, err
			}
			if key, ok := k.(*ecdsa.PrivateKey); ok {
				keys = append(keys, key)
			}
		case pemCertificate:
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil, nil, err
			}
			certificates = append(certificates, c)
		}
	}
	if len(keys) == 0 || len(certificates) == 0 {
		return nil, nil, errors.New("has no private key or no certificate in PEM; is the file incomplete?")
	}
	return keys, certificates, nil
}

func writeSecret(path string, b []byte) error {
	return durable.Replace(path, 0o600, func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	})
}
