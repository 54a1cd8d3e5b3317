package l2

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// Keys is the node's key, whose public half is in the log.
type Keys interface {
	// Public returns nil if the node has no key yet.
	Public() ed25519.PublicKey
	// Exchange returns a secret that only this node and the owner of a public key can compute.
	Exchange(ed25519.PublicKey) ([]byte, error)
}

// keyring remembers the secrets that this node shares with others, since each takes 0.1 ms to compute.
type keyring struct {
	own     ed25519.PublicKey
	secrets map[[ed25519.PublicKeySize]byte]*abi.L2Secret // nil: the key is unusable
	// former has, by their numbers, the keys of removed nodes and the earlier keys of others. A machine that has one is
	// silenced, but silences nobody.
	former map[uint64]*formerKey
}

type formerKey struct {
	node string
	key  [ed25519.PublicKeySize]byte
}

// formerSecret returns the secret for the machine with a former key, or nil. Few are ever needed.
func (k *keyring) formerSecret(own Keys, number uint64) *abi.L2Secret {
	f := k.former[number]
	if f == nil {
		return nil
	}
	secret, known := k.secrets[f.key]
	if !known {
		secret, _ = derive(own, f.key[:]) // with an unusable key, its machine has no secret either
		k.secrets[f.key] = secret
	}
	return secret
}

// update returns the number of this node, and the names and secrets of the others by their numbers. A node's number is
// the beginning of its public key.
func (k *keyring) update(c Config, v fsm.View) (self uint64, names map[uint64]string, secrets map[uint64]abi.L2Secret) {
	own, known := c.Keys.Public(), k.secrets
	if own == nil {
		return 0, nil, nil
	}
	if !bytes.Equal(own, k.own) {
		known = nil
	}
	*k = keyring{own, map[[ed25519.PublicKeySize]byte]*abi.L2Secret{}, map[uint64]*formerKey{}}
	names, secrets = map[uint64]string{}, map[uint64]abi.L2Secret{}
	for n := range v.Nodes() {
		for i, old := range n.Keys {
			if n.Left || i < len(n.Keys)-1 {
				k.former[le.Uint64(old.Key[:])] = &formerKey{n.Name, old.Key}
			}
		}
		if n.Left || n.Name == c.Node || len(n.Keys) == 0 {
			continue
		}
		key := n.Keys[len(n.Keys)-1].Key
		secret, ok := known[key]
		if !ok {
			var err error
			secret, err = derive(c.Keys, key[:])
			if err != nil {
				c.Logger.Warn("the key of a node is unusable, so it may answer for addresses that it has lost", "node", n.Name, "error", err)
			}
		}
		k.secrets[key] = secret
		if secret != nil {
			number := le.Uint64(key[:])
			names[number], secrets[number] = n.Name, *secret
		}
	}
	return le.Uint64(own), names, secrets
}

func derive(own Keys, peer ed25519.PublicKey) (*abi.L2Secret, error) {
	shared, err := own.Exchange(peer)
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, shared, nil, "varve l2 claims", 16)
	if err != nil {
		return nil, err
	}
	return &abi.L2Secret{K0: le.Uint64(key), K1: le.Uint64(key[8:])}, nil
}
