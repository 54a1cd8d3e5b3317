package trust_test

import (
	"bytes"
	"crypto/x509"
	"errors"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/trust"
)

// An id is read only from a URI of varve, and can be a part of a file's name or of an address.
func FuzzIDOf(f *testing.F) {
	for _, uri := range []string{"varve://id/abc-123", "varve://id//a", "varve://id/a%2fb", "spiffe://id/a", "varve://id:1/a"} {
		f.Add(uri)
	}
	plain := regexp.MustCompile(`^[-0-9a-zA-Z]{1,64}$`)
	f.Fuzz(func(t *testing.T, uri string) {
		u, err := url.Parse(uri)
		if err != nil {
			return
		}
		id, err := trust.IDOf(&x509.Certificate{URIs: []*url.URL{u}})
		if err == nil && (!plain.MatchString(id) || u.Scheme+"://"+u.Host+u.Path != "varve://id/"+id) {
			t.Errorf("%q has the id %q", uri, id)
		}
	})
}

// Credentials are accepted only if their CA has signed them. A CA can be written and read again.
func FuzzBundle(f *testing.F) {
	ca, err := trust.NewAuthority()
	key, keyErr := trust.NewKey()
	if err := errors.Join(err, keyErr); err != nil {
		f.Fatal(err)
	}
	certificate, err := ca.Issue(key.Public(), "node", nil, time.Hour)
	bundle, bundleErr := key.Bundle(certificate, ca.Certificate())
	encoded, encodeErr := ca.Encode()
	if err := errors.Join(err, bundleErr, encodeErr); err != nil {
		f.Fatal(err)
	}
	f.Add(bundle)
	f.Add(encoded)
	f.Fuzz(func(t *testing.T, text []byte) {
		if c, err := trust.Parse(text); err == nil {
			signer, err := x509.ParseCertificate(c.Authority())
			if err != nil || c.Certificate().CheckSignatureFrom(signer) != nil || c.ID() != "node" {
				t.Errorf("the credentials of %q are accepted: %v", c.ID(), err)
			}
		}
		if ca, err := trust.ParseAuthority(text); err == nil {
			written, err := ca.Encode()
			again, readErr := trust.ParseAuthority(written)
			if err := errors.Join(err, readErr); err != nil || !bytes.Equal(again.Certificate(), ca.Certificate()) {
				t.Errorf("the CA has changed: %v", err)
			}
		}
	})
}
