package encryption

import (
	"bytes"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// ringOf returns the keyring of a node whose id is its name. Without hosts, its certificate is that of a client.
func ringOf(ca *trust.Authority, name string, now *time.Time, hosts ...string) *keyring {
	key := must(trust.NewKey())
	bundle := must(key.Bundle(must(ca.Issue(key.Public(), name, hosts, time.Hour)), ca.Certificates()))
	r := newKeyring(name, must(trust.Parse(bundle)), func() time.Time { return *now })
	r.begin()
	return r
}

func (r *keyring) signed(t *testing.T) *fsm.EncryptionKey {
	t.Helper()
	k := new(fsm.EncryptionKey)
	_, _ = rand.Read(k.Nonce[:])
	if err := r.Sign(k); err != nil {
		t.Fatal(err)
	}
	return k
}

func TestEachPairHasItsSecret(t *testing.T) {
	t.Parallel()
	ca, now := must(trust.NewAuthority()), time.Now()
	a, b, c := ringOf(ca, "a", &now, "h"), ringOf(ca, "b", &now, "h"), ringOf(ca, "c", &now, "h")
	ofA, ofB, ofC := a.signed(t), b.signed(t), c.signed(t)
	secret := a.Secret(ofA, ofB)
	if len(secret) != secretBytes || !bytes.Equal(secret, b.Secret(ofB, ofA)) {
		t.Error("a and b have different secrets")
	}
	for _, other := range [][]byte{c.Secret(ofC, ofA), c.Secret(ofC, ofB), c.Secret(ofA, ofB), a.Secret(a.signed(t), ofB)} {
		if bytes.Equal(other, secret) {
			t.Error("other keys give the same secret")
		}
	}
}

func TestWhichKeysAreTrusted(t *testing.T) {
	t.Parallel()
	ca, now := must(trust.NewAuthority()), time.Now()
	me, b := ringOf(ca, "a", &now, "h"), ringOf(ca, "b", &now, "h")
	changed := func(change func(*fsm.EncryptionKey)) *fsm.EncryptionKey {
		k := b.signed(t)
		change(k)
		return k
	}
	posing := ringOf(ca, "c", &now, "h")
	posing.node = "b"
	next := must(trust.ParseAuthority(must(ca.Encode())))
	next.Rotate(ca.Certificate(), must(trust.NewAuthority()))
	for name, c := range map[string]struct {
		key  *fsm.EncryptionKey
		want string
	}{
		"its own":                 {b.signed(t), ""},
		"while the CA is rotated": {ringOf(next, "b", &now, "h").signed(t), ""},
		"of another CA":           {ringOf(must(trust.NewAuthority()), "b", &now, "h").signed(t), "has not issued"},
		"of a client":             {ringOf(ca, "b", &now).signed(t), "not that of a node"},
		"of another node":         {posing.signed(t), "another machine"},
		"with another public key": {changed(func(k *fsm.EncryptionKey) { k.PublicKey = b.signed(t).PublicKey }), "signature"},
		"with another nonce":      {changed(func(k *fsm.EncryptionKey) { k.Nonce[0]++ }), "signature"},
		"through an older cluster": {
			changed(func(k *fsm.EncryptionKey) { k.PublicKey, k.Certificates, k.Signature = "", "", "" }), "no valid certificate",
		},
		"with a broken certificate": {changed(func(k *fsm.EncryptionKey) { k.Certificates = k.Certificates[1:] }), "no valid certificate"},
	} {
		me.begin()
		node := &fsm.Node{Name: "b", ServerID: "b", Encryption: &fsm.Encryption{Keys: []fsm.EncryptionKey{*c.key}}}
		trusted, why := me.Trusts(fsm.New("default").View(), node, c.key), me.distrusted["b"]
		wrongReason := why != nil && !strings.Contains(why.Error(), c.want)
		if trusted != (c.want == "") || (why == nil) != trusted || wrongReason {
			t.Errorf("a key %s: trusted %t: %v, want %q", name, trusted, why, c.want)
		}
	}
}

func TestKeyPairsAge(t *testing.T) {
	t.Parallel()
	ca, now := must(trust.NewAuthority()), time.Date(2030, 1, 1, 23, 0, 0, 0, time.UTC)
	r := ringOf(ca, "a", &now, "h")
	own, other := r.signed(t), ringOf(ca, "b", &now, "h").signed(t)
	secret, dropped := r.Secret(own, other), r.signed(t)
	r.keep([]fsm.EncryptionKey{*own})

	restarted := newKeyring("a", r.credentials, r.now)
	restarted.begin()
	for _, line := range append(r.lines(), "pair 1 00\n", "1 rfc4106(gcm(aes)) 00 128\n") {
		restarted.load(line)
	}
	if !restarted.Current(own) || !bytes.Equal(restarted.Secret(own, other), secret) || restarted.Secret(dropped, other) != nil {
		t.Error("the next agent has other key pairs than the announced one")
	}
	restarted.authorities = must(trust.NewAuthority()).Certificate()
	if restarted.Current(own) {
		t.Error("a key pair outlives a change of the CA")
	}
	now = now.Add(time.Hour)
	if r.keep([]fsm.EncryptionKey{*own}); r.Current(own) || r.Secret(own, other) == nil {
		t.Error("after midnight, the key pair must be old, but still known")
	}
	now = now.Add(day)
	if r.keep([]fsm.EncryptionKey{*own}); r.Secret(own, other) != nil || len(r.lines()) > 0 {
		t.Error("a private key is known on the third day")
	}
}
