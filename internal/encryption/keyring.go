package encryption

import (
	"bytes"
	"crypto"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections/ipsec"
)

const (
	// day is how long a key pair is the newest one. All nodes change at midnight UTC: then one event of each
	// node confirms the keys of all others.
	day = 24 * time.Hour
	// secretBytes is the size of a key for AES-256, and 4 bytes of salt.
	secretBytes = 36
)

// keyring has the node's short-lived key pairs, and checks those of others (ADR 117).
type keyring struct {
	node        string
	credentials *trust.Credentials
	now         func() time.Time

	pairs       map[[16]byte]*keyPair // by nonce
	authorities []byte                // that the node trusts in this step
	// checked has the results of check in this step, and before in the one before.
	checked, before map[proof]error
	distrusted      map[string]error // by node
}

var _ ipsec.Certificates = (*keyring)(nil)

type keyPair struct {
	private *ecdh.PrivateKey
	period  period
	secrets map[string]ipsec.Secret // by the other node's public key
}

// period says when a key pair was made. A change of the CA ends it, because others may then refuse its certificate.
type period struct {
	day         int64
	authorities [sha256.Size]byte
}

// proof has all on which the trust in a key depends.
type proof struct {
	key                   fsm.EncryptionKey
	node, id, authorities string
}

func newKeyring(node string, c *trust.Credentials, now func() time.Time) *keyring {
	return &keyring{node: node, credentials: c, now: now, pairs: map[[16]byte]*keyPair{}}
}

// refresh reads which CAs the node trusts.
func (r *keyring) refresh() { r.authorities = r.credentials.Authorities() }

// begin starts a step of the Keeper.
func (r *keyring) begin() {
	r.refresh()
	r.before, r.checked, r.distrusted = r.checked, map[proof]error{}, map[string]error{}
}

func (r *keyring) period() period {
	return period{r.now().Unix() / int64(day/time.Second), sha256.Sum256(r.authorities)}
}

// statement returns what a node signs. No handshake of TLS signs a text that begins like it.
func statement(node string, k *fsm.EncryptionKey) []byte {
	return slices.Concat([]byte("varve ipsec key\x00"+node+"\x00"), k.Nonce[:], []byte(k.PublicKey))
}

// Sign implements [ipsec.Certificates].
func (r *keyring) Sign(own *fsm.EncryptionKey) error {
	identity, err := r.credentials.Server().GetCertificate(nil)
	if err != nil {
		return err
	}
	signer, ok := identity.PrivateKey.(crypto.Signer)
	if !ok {
		return errors.New("the node's key cannot sign")
	}
	private, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	signed := *own
	signed.PublicKey = string(private.PublicKey().Bytes())
	signed.Certificates = string(bytes.Join(identity.Certificate[:len(identity.Certificate)/2], nil)) // the others are CAs
	signature, err := crypto.SignMessage(signer, rand.Reader, statement(r.node, &signed), crypto.SHA256)
	if err != nil {
		return fmt.Errorf("sign a key of IPsec: %w", err)
	}
	signed.Signature = string(signature)
	*own, r.pairs[own.Nonce] = signed, &keyPair{private: private, period: r.period()}
	return nil
}

// pairOf returns the key pair of an own key; nil if it is gone.
func (r *keyring) pairOf(own *fsm.EncryptionKey) *keyPair {
	if p := r.pairs[own.Nonce]; p != nil && string(p.private.PublicKey().Bytes()) == own.PublicKey {
		return p
	}
	return nil
}

// Current implements [ipsec.Certificates].
func (r *keyring) Current(own *fsm.EncryptionKey) bool {
	p := r.pairOf(own)
	return p != nil && p.period == r.period()
}

// Trusts implements [ipsec.Certificates].
func (r *keyring) Trusts(v fsm.View, n *fsm.Node, k *fsm.EncryptionKey) bool {
	p := proof{key: *k, node: n.Name, id: n.ServerID, authorities: string(r.authorities)}
	if n.Cluster() != "" {
		p.node, p.authorities = strings.TrimPrefix(n.Name, n.Cluster()+"/"), ""
		if x, ok := v.RemoteCluster(n.Cluster()); ok {
			p.authorities = string(x.Authority)
		}
	}
	err, known := r.checked[p]
	if !known {
		err, known = r.before[p]
		if !known {
			err = p.check()
		}
		r.checked[p] = err
	}
	// Only the newest key counts as a problem: an old one may have a retired CA.
	if keys := n.Encryption.Keys; err != nil && len(keys) > 0 && keys[len(keys)-1].Nonce == k.Nonce {
		r.distrusted[n.Name] = err
	}
	return err == nil
}

// check returns an error unless the node has signed the key. The dates of the certificate do not count: the log says who
// is a member, and a wrong clock must not cut nodes off. Other clusters do not say which id a node has.
func (p proof) check() error {
	chain, err := x509.ParseCertificates([]byte(p.key.Certificates))
	switch {
	case err != nil || len(chain) == 0:
		return errors.New("it has no valid certificate")
	case !trust.IssuedBy(chain, []byte(p.authorities)):
		return errors.New("the CA of its cluster has not issued its certificate")
	case !slices.Contains(chain[len(chain)-1].ExtKeyUsage, x509.ExtKeyUsageServerAuth) ||
		!slices.Contains(chain[0].ExtKeyUsage, x509.ExtKeyUsageServerAuth):
		return errors.New("its certificate is not that of a node")
	}
	if id, err := trust.IDOf(chain[0]); err != nil || (p.id != "" && id != p.id) {
		return errors.New("its certificate is that of another machine")
	}
	if chain[0].CheckSignature(x509.ECDSAWithSHA256, statement(p.node, &p.key), []byte(p.key.Signature)) != nil {
		return errors.New("its signature is wrong")
	}
	if _, err := ecdh.P256().NewPublicKey([]byte(p.key.PublicKey)); err != nil {
		return errors.New("it is no point of P-256")
	}
	return nil
}

// Secret implements [ipsec.Certificates].
func (r *keyring) Secret(own, other *fsm.EncryptionKey) ipsec.Secret {
	p := r.pairOf(own)
	if p == nil {
		return nil
	}
	if secret, ok := p.secrets[other.PublicKey]; ok {
		return secret
	}
	public, err := ecdh.P256().NewPublicKey([]byte(other.PublicKey)) // an invalid key gives no secret
	if err != nil {
		return nil
	}
	shared, err := p.private.ECDH(public)
	if err != nil {
		return nil
	}
	both := min(own.PublicKey, other.PublicKey) + max(own.PublicKey, other.PublicKey)
	secret, err := hkdf.Key(sha256.New, shared, nil, "varve ipsec pair "+both, secretBytes)
	if err != nil {
		return nil
	}
	if p.secrets == nil {
		p.secrets = map[string]ipsec.Secret{}
	}
	p.secrets[other.PublicKey] = secret
	return secret
}

// keep forgets the private keys that the node no longer announces, and those from before yesterday. The kernel's states
// for a node that is away do not need them.
func (r *keyring) keep(own []fsm.EncryptionKey) {
	today := r.period().day
	maps.DeleteFunc(r.pairs, func(nonce [16]byte, p *keyPair) bool {
		return p.period.day < today-1 || !slices.ContainsFunc(own, func(k fsm.EncryptionKey) bool { return k.Nonce == nonce })
	})
}

// pairWord begins the line of a key pair in the file of keys in use.
const pairWord = "pair"

// lines returns the key pairs as text. It contains the private keys.
func (r *keyring) lines() []string {
	var lines []string
	for nonce, p := range r.pairs {
		lines = append(lines, fmt.Sprintf("%s %d %s\n",
			pairWord, p.period.day, hex.EncodeToString(slices.Concat(nonce[:], p.period.authorities[:], p.private.Bytes()))))
	}
	slices.Sort(lines)
	return lines
}

// load reads one of lines, and ignores any other line.
func (r *keyring) load(line string) {
	var p keyPair
	var b []byte
	if _, err := fmt.Sscanf(line, pairWord+" %d %x", &p.period.day, &b); err != nil || len(b) < 16+sha256.Size {
		return
	}
	private, err := ecdh.P256().NewPrivateKey(b[16+sha256.Size:])
	if err == nil {
		p.private, p.period.authorities = private, [sha256.Size]byte(b[16:])
		r.pairs[[16]byte(b)] = &p
	}
}
