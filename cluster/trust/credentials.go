package trust

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/varve-net/varve/internal/x/reload"
)

// Key is a private key without a certificate. It never leaves the machine.
type Key struct{ private *ecdsa.PrivateKey }

// NewKey makes a key.
func NewKey() (*Key, error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return &Key{private}, err
}

// Public returns the public key in the format for Authority.Issue (PKIX, DER).
func (k *Key) Public() []byte {
	der, err := x509.MarshalPKIXPublicKey(k.private.Public())
	if err != nil {
		panic(err) // cannot happen with a P-256 key
	}
	return der
}

// Bundle returns the key, its certificate and the authority's certificate (both DER) as one text in PEM. Open
// and Parse read it, and curl accepts it for --cert and --cacert. Bundle returns an error if the parts do not
// belong together.
func (k *Key) Bundle(certificate, authority []byte) ([]byte, error) {
	own, err := parseList(certificate)
	if err != nil {
		return nil, err
	}
	authorities, err := parseList(authority)
	if err != nil {
		return nil, err
	}
	slices.Reverse(authorities)
	var chain [][]byte
	for _, c := range slices.Concat(own, authorities) {
		chain = append(chain, c.Raw)
	}
	b, err := encodePEM(k.private, chain...)
	if err != nil {
		return nil, err
	}
	_, err = parseIdentity(b)
	return b, err
}

// Credentials are a key, its certificate, and the certificate of the cluster's authority. With them, a node
// or a user proves who it is, and checks the others. They are safe for concurrent use.
type Credentials struct {
	loaded *identity                // if they never change
	file   *reload.Value[*identity] // otherwise
}

// Open reads credentials from a file, and reads it again whenever it was replaced. To renew them, write a new
// Bundle with Save; the next connection uses it. If the new file cannot be read, the old credentials stay in
// use, and Err says why.
func Open(path string) (*Credentials, error) { return OpenWith(path, os.ReadFile, nil) }

// OpenWith is like Open, for a file of another format: read returns the Bundle in it. report is called once for each
// reason why a changed file cannot be used. It may be nil, and must not use the credentials.
func OpenWith(path string, read func(path string) ([]byte, error), report func(error)) (*Credentials, error) {
	load := func() (*identity, error) {
		bundle, err := read(path)
		if err != nil {
			return nil, err
		}
		loaded, err := parseIdentity(bundle)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return loaded, nil
	}
	file := &reload.Value[*identity]{Paths: []string{path}, Load: load, Report: report}
	if _, err := file.Get(); err != nil {
		return nil, err
	}
	return &Credentials{file: file}, nil
}

// Parse takes credentials from the text of a Bundle.
func Parse(bundle []byte) (*Credentials, error) {
	loaded, err := parseIdentity(bundle)
	if err != nil {
		return nil, err
	}
	return &Credentials{loaded: loaded}, nil
}

// Save writes a Bundle to a file that only its owner can read, and replaces the old file.
func Save(path string, bundle []byte) error {
	if _, err := parseIdentity(bundle); err != nil {
		return err
	}
	return writeSecret(path, bundle)
}

// ID returns the id in the certificate.
func (c *Credentials) ID() string { return c.current().id }

// Certificate returns the certificate in use.
func (c *Credentials) Certificate() *x509.Certificate { return c.current().certificate.Leaf }

// Authority returns the authority's certificate in DER; during a rotation, that of the old CA.
func (c *Credentials) Authority() []byte { return c.current().authorities[0].Raw }

// Err returns an error while the file cannot be used, so that older credentials are in use.
func (c *Credentials) Err() error {
	if c.file == nil {
		return nil
	}
	return c.file.Err()
}

func (c *Credentials) current() *identity {
	if c.file == nil {
		return c.loaded
	}
	loaded, _ := c.file.Get() // it has succeeded in OpenWith, so it cannot fail
	return loaded
}

// identity is the content of a credentials file.
type identity struct {
	id  string
	key *Key
	// certificate is followed by the authority's, for machines that have only a token. During a rotation the chain is: old
	// certificate, new certificate, new CA, old CA. Older versions read only the first and the last one.
	certificate tls.Certificate
	authorities []*x509.Certificate // the old one first
}

func parseIdentity(bundle []byte) (*identity, error) {
	keys, certificates, err := parsePEM(bundle)
	if err != nil {
		return nil, err
	}
	if len(certificates) != 2 && len(certificates) != 2*maxAuthorities {
		return nil, errors.New("does not contain two certificates (its own and the authority's); ask for new credentials")
	}
	key := keys[len(keys)-1]
	out := &identity{key: &Key{key}, certificate: tls.Certificate{PrivateKey: key, Leaf: certificates[0]}}
	for i, own := range certificates[:len(certificates)/2] {
		authority := certificates[len(certificates)-1-i]
		if !key.PublicKey.Equal(own.PublicKey) {
			return nil, errors.New("the private key does not belong to the certificate; ask for new credentials")
		}
		if err := own.CheckSignatureFrom(authority); err != nil {
			return nil, errors.New("the certificate was issued by another authority; ask for new credentials")
		}
		if err := authority.CheckSignatureFrom(authority); err != nil {
			return nil, errors.New("the authority's certificate is damaged; ask for new credentials")
		}
		out.authorities = append(out.authorities, authority)
	}
	for _, c := range certificates {
		out.certificate.Certificate = append(out.certificate.Certificate, c.Raw)
	}
	if out.id, err = IDOf(certificates[0]); err != nil {
		return nil, err
	}
	return out, nil
}
