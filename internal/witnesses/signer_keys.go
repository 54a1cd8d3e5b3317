package witnesses

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/witness"
)

// SigningKeys has the keys with which the node signs heads of the log. The public key is in the log, in the event that
// describes the node. A new key is used only when the log has it.
type SigningKeys struct {
	dir     string
	cluster string
	node    string
	logger  *slog.Logger

	mu  sync.Mutex
	key ed25519.PrivateKey // the key in use; nil until the log has one
}

// OpenKeys reads the key of a node from its state directory.
func OpenKeys(stateDir string, id cluster.Identity, logger *slog.Logger) *SigningKeys {
	s := &SigningKeys{dir: stateDir, cluster: id.Cluster, node: id.Node, logger: logger}
	key, _, err := cluster.LoadKey(stateDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.logger.Warn("the key for signing heads of the log cannot be read; the node makes a new one", "error", err)
	}
	s.key = key
	return s
}

func public(key ed25519.PrivateKey) []byte { return key.Public().(ed25519.PublicKey) }

// known returns this node's public key in the log, or nil.
func (s *SigningKeys) known(view fsm.View) []byte {
	if n, ok := view.Node(s.node); ok && len(n.Keys) > 0 {
		return n.Keys[len(n.Keys)-1].Key[:]
	}
	return nil
}

// AddPublicKey adds the public key to an event: the next key if there is one and nextKey is set, or else the key in use. If
// the log has none of this node's keys, it makes a new one. The old key signs the next one. If no key can be made, the node
// runs without a key.
func (s *SigningKeys) AddPublicKey(view fsm.View, joined *eventpb.NodeJoined, nextKey bool) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.known(view)
	inUse := s.key != nil && bytes.Equal(public(s.key), known)
	if inUse && !(nextKey && cluster.HasNextKey(s.dir)) {
		joined.Key = known
		return false
	}
	keyLost := s.key == nil && known != nil
	if !nextKey && keyLost && s.hasOtherVoters(view) {
		return false // a new key needs a quorum, which a start must not wait for
	}
	next, err := cluster.NextKey(s.dir)
	if err != nil {
		s.logger.Warn("this node has no key for signing heads of the log", "error", err)
		return false
	}
	joined.Key = public(next)
	if inUse {
		joined.KeySignature = ed25519.Sign(s.key, log.KeyStatement(s.cluster, s.node, joined.Key))
	}
	return !bytes.Equal(joined.Key, known)
}

// hasOtherVoters reports whether another node may have a vote.
func (s *SigningKeys) hasOtherVoters(view fsm.View) bool {
	for n := range view.Nodes() {
		if n.Name != s.node && !n.Left && !n.Worker {
			return true
		}
	}
	return false
}

// PromoteNextKey starts to use the next key if the log has it.
func (s *SigningKeys) PromoteNextKey(view fsm.View) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.known(view)
	if (s.key != nil && bytes.Equal(public(s.key), known)) || !cluster.HasNextKey(s.dir) {
		return nil
	}
	next, err := cluster.NextKey(s.dir)
	if err != nil || !bytes.Equal(public(next), known) {
		return err
	}
	if err := cluster.UseNextKey(s.dir); err != nil {
		return err
	}
	s.key = next
	return nil
}

var errNoKey = errors.New("the log does not have a key of this node yet; see the agent's log")

// Sign implements server.Signer.
func (s *SigningKeys) Sign(h witness.Head) (*witness.Head, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key == nil {
		return nil, errNoKey
	}
	h.Cluster, h.Node, h.SignedNS = s.cluster, s.node, time.Now().UnixNano()
	return h.Sign(s.key)
}
