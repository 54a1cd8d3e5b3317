package fsm

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits of how many keys and rewinds are remembered. A real log has far fewer.
const (
	maxNodeKeys = 8
	maxRewinds  = 64
)

// nodeKeys returns the keys of a node after a NodeJoined event. A new key may come without
// a signature, because a node can lose its old key. If it has a signature, it must be of
// the previous key.
func (s *State) nodeKeys(c *change, j *eventpb.NodeJoined) ([]NodeKey, error) {
	var keys []NodeKey
	if n, ok := lookup(s.nodes, j.Name); ok {
		keys = n.Keys
	}
	if len(j.Key) == 0 && len(j.KeySignature) == 0 {
		return keys, nil
	}
	if len(j.Key) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("node %s: key: %d bytes, want %d", j.Name, len(j.Key), ed25519.PublicKeySize)
	}
	key := NodeKey{Key: [ed25519.PublicKeySize]byte(j.Key), Revision: c.rev}
	if n := len(keys); n > 0 {
		before := keys[n-1].Key
		if before == key.Key {
			return keys, nil
		}
		if len(j.KeySignature) > 0 && !ed25519.Verify(before[:], log.KeyStatement(s.cluster, j.Name, j.Key), j.KeySignature) {
			return nil, fmt.Errorf("node %s: key_signature: the node's previous key did not make it", j.Name)
		}
	} else if len(j.KeySignature) > 0 {
		return nil, fmt.Errorf("node %s: key_signature: the node has no previous key that could have made it", j.Name)
	}
	if slices.ContainsFunc(keys, func(old NodeKey) bool { return old.Key == key.Key }) {
		return nil, fmt.Errorf("node %s: key: the node has used this key before; make a new one", j.Name)
	}
	if err := s.refuseInDraft("a new key"); err != nil {
		return nil, err
	}
	return append(slices.Clone(keys[max(0, len(keys)+1-maxNodeKeys):]), key), nil
}

// backupRestored records that a node was restored from a backup, so that the log lost its
// newest revisions.
func (s *State) backupRestored(c *change, b *eventpb.BackupRestored) error {
	if err := policy.CheckName(b.Node); err != nil {
		return fmt.Errorf("node: %w", err) // the backup may be older than the node's NodeJoined event
	}
	// If only an excerpt of the log is replayed, the previous record may be missing.
	if before := c.rev - 1; log.Revision(b.Revision) != before || s.revision == before && string(b.Chain) != string(s.chain[:]) {
		return fmt.Errorf("revision: the backup ends at revision %d with chain %x, but this log is at revision %d with chain %s",
			b.Revision, b.Chain, s.revision, s.chain)
	}
	if b.Known == 0 {
		return errors.New("known: must be the newest revision that anybody has seen")
	}
	s.putRewind(c, b.Node, log.Revision(b.Known))
	return nil
}

// putRewind records that the revisions from that of c up to known were used before.
func (s *State) putRewind(c *change, node string, known log.Revision) {
	put(s, s.rewinds, &s.write.rewind, c.rev, Rewind{Revision: c.rev, Node: node, Known: known, TimeNS: c.now})
	if tree(s.rewinds).Len() > maxRewinds {
		oldest, _, _ := tree(s.rewinds).Min()
		remove(s, s.rewinds, &s.write.rewind, oldest)
	}
}
