package member

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// JoinSeedFile is the name of a file in a state directory. It exists from before a machine asks to join until the
// machine has its identity. It holds the secret from which the machine computes its key. So a machine that asks again
// has the same id, and the cluster can tell it from another machine that wants the name.
const JoinSeedFile = "join.seed"

const seedBytes = 32

// joinKey returns the key with which a machine joins. Another token gives another key, because the cluster never
// admits a removed id again. So does each token of an orchestrator, which proves by itself whose the name is.
func joinKey(a JoinRequest, token trust.Token) (*trust.Key, error) {
	if a.StateDir == "" {
		return trust.NewKey()
	}
	seed, err := joinSeed(a.StateDir)
	if err != nil {
		return nil, fmt.Errorf("join: the state directory must be writable and have space; mend that, and start the agent in the same way: %w",
			err)
	}
	if a.NodeToken != "" {
		return trust.NewKey()
	}
	return trust.DeriveKey(seed, token.Line()+" "+a.Node)
}

// joinSeed reads [JoinSeedFile], or writes it if it is missing.
func joinSeed(stateDir string) ([]byte, error) {
	path := filepath.Join(stateDir, JoinSeedFile)
	seed, err := os.ReadFile(path)
	if len(seed) == seedBytes || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
		return seed, err
	}
	if err := os.MkdirAll(stateDir, 0o750); err != nil {
		return nil, err
	}
	seed = make([]byte, seedBytes)
	_, _ = rand.Read(seed) // never fails
	return seed, durable.Replace(path, 0o600, func(w io.Writer) error {
		_, err := w.Write(seed)
		return err
	})
}

// DropUnfinishedJoin removes the files that [Joined.Save] has written before it was interrupted. A machine calls it
// before it starts a cluster of its own. It can still finish the join later.
func DropUnfinishedJoin(stateDir string) error {
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(stateDir, name))
		return !errors.Is(err, fs.ErrNotExist)
	}
	if !has(JoinSeedFile) || has(cluster.IdentityFile) || has("log") {
		return nil
	}
	return removeFiles(stateDir, CredentialsFile, VotersFile, WorkerFile, JoinedFile)
}

// removeFiles removes those of the files that exist.
func removeFiles(dir string, names ...string) error {
	for _, name := range names {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// replacedBy returns the request id of the event that removes a node so that the machine with this id can have its name.
func replacedBy(id string) string { return "replaced-by-" + id }

// wasReplacedBy reports whether an earlier attempt of the machine with this id has removed a node.
func (g *Admitter) wasReplacedBy(ctx context.Context, removed *fsm.Node, id string) bool {
	if g.Record == nil {
		return false
	}
	r, err := g.Record(ctx, removed.Revision)
	if err != nil {
		return false // the log no longer has the record, and the machine needs a new token
	}
	e, err := log.Unmarshal(r.Event)
	return err == nil && e.GetRequestId() == replacedBy(id)
}
