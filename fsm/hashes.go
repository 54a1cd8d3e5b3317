package fsm

import (
	"cmp"
	"crypto/sha256"
	"hash"

	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/log"
)

// TableNames returns the names of the hashes of View.TableHashes, in their order. A hash covers one
// or more of [Tables]. Add a new name at the end: nodes sign the hashes, and others store them.
func TableNames() []string {
	return []string{"namespaces", "nodes", "identities", "endpoints", "policies", "requests", "names", "restore", "rewinds",
		"sessions", "answers", "notes", "credentials", "settings", "services", "backend lists", "backends", "workloads", "clusters", "groups", "exports"}
}

// TableHashes returns a hash for each table, over its rows sorted by key. Unlike the state
// digest, such a hash proves what the table has: nobody can find other rows with the same
// hash. It costs a few nanoseconds for each row.
func (v View) TableHashes() []log.Hash {
	names := TableNames()
	hashes := make([]log.Hash, len(names))
	for i, name := range names {
		h := sha256.New()
		for _, table := range tableList {
			if table.signedAs == name {
				table.hash(v.log(), h)
			}
		}
		h.Sum(hashes[i][:0])
	}
	return hashes
}

// hashWithServices adds the hash of a later table to that of the services, unless all later ones are empty. So older
// signatures stay valid.
func (t *tables) hashWithServices(h hash.Hash, sum []byte) {
	if tree(t.edge).Len()+tree(t.announcers).Len() > 0 {
		h.Write(sum)
	}
}

func hashRows[K cmp.Ordered, T any](t table[K, T]) hash.Hash {
	h := sha256.New()
	writeHashes(h, t)
	return h
}

func writeHashes[K cmp.Ordered, T any](h hash.Hash, t table[K, T]) {
	rowvisits.Add(tree(t).Len())
	tree(t).Scan(func(_ K, c *cell[K, T]) bool {
		h.Write(c.hash[:])
		return true
	})
}
