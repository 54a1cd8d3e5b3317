//go:build linux

package l2

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"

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

// keyring has what follows from the keys of the other nodes. A node's number is the beginning of its public key.
type keyring struct {
	own  ed25519.PublicKey
	seen fsm.Position
	rows map[string]*fsm.Node
	// names and shared are for the present keys, by their numbers.
	// unwritten has the numbers whose secrets the kernel still lacks, or must lose.
	names     map[uint64]string
	shared    map[uint64]abi.L2Secret
	unwritten []uint64
	// former has, by their numbers, the keys of removed nodes and the earlier keys of others. A machine that has one is
	// silenced, but silences nobody.
	former map[uint64]*formerKey
}

type formerKey struct {
	node string
	// secret takes 0.1 ms to compute, and few are ever needed.
	secret func() *abi.L2Secret
}

// follow moves the keyring to a view, and returns the number of this node.
func (k *keyring) follow(c Config, v fsm.View) (self uint64) {
	if own := c.Keys.Public(); k.rows == nil || !bytes.Equal(own, k.own) {
		*k = keyring{
			own: own, rows: map[string]*fsm.Node{}, names: map[uint64]string{}, shared: map[uint64]abi.L2Secret{},
			unwritten: append(k.unwritten, slices.Collect(maps.Keys(k.shared))...),
			former:    map[uint64]*formerKey{},
		}
	}
	if k.own == nil {
		return 0
	}
	changes, known := v.ChangesAfter(k.seen)
	if !known && !v.SameRows(k.seen, fsm.ChangeNode) {
		changes = slices.Collect(v.Rows(fsm.ChangeNode))
		for name := range k.rows {
			k.update(c, v, name)
		}
	}
	k.seen = v.Position()
	for _, change := range changes {
		if change.Kind == fsm.ChangeNode {
			k.update(c, v, change.Name())
		}
	}
	return le.Uint64(k.own)
}

func (k *keyring) update(c Config, v fsm.View, name string) {
	n, ok := v.Node(name)
	if !ok || n.Cluster() != "" {
		n = &fsm.Node{Name: name}
	}
	was := k.rows[n.Name]
	if was != nil && was.Left == n.Left && slices.Equal(was.Keys, n.Keys) {
		return
	}
	if was != nil {
		k.remove(was)
	}
	if len(n.Keys) == 0 {
		return
	}
	k.rows[n.Name] = n
	for i, old := range n.Keys {
		if n.Left || i < len(n.Keys)-1 {
			k.former[le.Uint64(old.Key[:])] = &formerKey{n.Name, sync.OnceValue(func() *abi.L2Secret {
				secret, _ := derive(c.Keys, old.Key[:]) // with an unusable key, its machine has no secret either
				return secret
			})}
		}
	}
	if n.Left || n.Name == c.Node {
		return
	}
	key := n.Keys[len(n.Keys)-1].Key
	secret, err := derive(c.Keys, key[:])
	if err != nil {
		c.Logger.Warn("the key of a node is unusable, so it may answer for addresses that it has lost", "node", n.Name, "error", err)
		return
	}
	number := le.Uint64(key[:])
	k.names[number], k.shared[number], k.unwritten = n.Name, *secret, append(k.unwritten, number)
}

func (k *keyring) remove(n *fsm.Node) {
	delete(k.rows, n.Name)
	for _, old := range n.Keys {
		number := le.Uint64(old.Key[:])
		if f := k.former[number]; f != nil && f.node == n.Name {
			delete(k.former, number)
		}
		if k.names[number] == n.Name {
			delete(k.names, number)
			delete(k.shared, number)
			k.unwritten = append(k.unwritten, number)
		}
	}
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
