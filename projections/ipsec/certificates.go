package ipsec

import (
	"slices"

	"github.com/varve-net/varve/fsm"
)

// Certificates has the key pairs of a node that takes its keys from certificates (ADR 117).
type Certificates interface {
	// Sign makes a key pair for a key that has only its nonce, and fills in the public half and its proof.
	Sign(own *fsm.EncryptionKey) error
	// Current reports whether an own key need not be replaced yet.
	Current(own *fsm.EncryptionKey) bool
	// Trusts reports whether a key is really one of that node.
	Trusts(v fsm.View, n *fsm.Node, k *fsm.EncryptionKey) bool
	// Secret returns what two nodes have in the place of a key of the file; nil if the private key is gone.
	Secret(own, other *fsm.EncryptionKey) Secret
}

// certified stands for the certificates among the keys of a file. Older nodes take it for a key that they lack.
var certified = Key{ID: maxID, Check: [8]byte([]byte("x509ecdh"))}

// maxKeys is how many keys a node can announce.
const maxKeys = 16

func isCertified(k fsm.EncryptionKey) bool { return k.ID == certified.ID && k.Check == certified.Check }

// keysOf returns the keys of another node that this one may use.
func (n *Node) keysOf(v fsm.View, p *fsm.Node) []fsm.EncryptionKey {
	if n.certificates == nil || !slices.ContainsFunc(n.Own, isCertified) {
		return p.Encryption.Keys
	}
	return slices.DeleteFunc(slices.Clone(p.Encryption.Keys), func(k fsm.EncryptionKey) bool {
		return isCertified(k) && !n.certificates.Trusts(v, p, &k)
	})
}

// isOutdated reports whether an own key is from the certificate, and must be replaced.
func (n *Node) isOutdated(k *fsm.EncryptionKey) bool {
	fromCertificate := isCertified(*k) && k.PublicKey != ""
	return fromCertificate && n.certificates != nil && !n.certificates.Current(k)
}

// withinLimit drops the oldest keys from certificates until the log takes the rest. Each node that is away keeps one in
// use, and there is a new one each day.
func withinLimit(own []fsm.EncryptionKey) []fsm.EncryptionKey {
	for len(own) > maxKeys {
		at := slices.IndexFunc(own[:len(own)-1], isCertified)
		if at < 0 {
			break
		}
		own = slices.Delete(own, at, at+1)
	}
	return own
}

// sign completes the new keys from the certificate.
func (k *Keeper) sign(own []fsm.EncryptionKey) error {
	for i := range own {
		if isCertified(own[i]) && own[i].PublicKey == "" && own[i].Revision == 0 {
			if err := k.Certificates.Sign(&own[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// Own returns the keys that the node has announced, or is about to.
func (k *Keeper) Own() []fsm.EncryptionKey { return slices.Clone(k.own) }
