package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// Survivor is a stopped node of a cluster that has lost most of its voters permanently. It can continue alone, and let
// others join.
type Survivor struct {
	cluster.Identity
	StateDir string
	// Voted says that the node was a voter. Otherwise it does not have the key of the cluster's authority,
	// unless it voted earlier.
	Voted bool
	// Voters are the other voters.
	Voters []Peer

	copied *epoch.Copy // nil: a node has run with this log
}

// OpenSurvivor reads the identity and the voters from a state directory. It changes nothing.
func OpenSurvivor(stateDir string) (*Survivor, error) {
	id, err := cluster.LoadIdentity(stateDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is not the state directory of a node", stateDir)
	}
	if err != nil {
		return nil, err
	}
	voters, err := ReadVoters(stateDir)
	if err != nil {
		return nil, err
	}
	s := &Survivor{Identity: id, StateDir: stateDir, Voted: Votes(stateDir)}
	s.Voters = slices.DeleteFunc(voters, func(p Peer) bool { return p.ID == id.ServerID })
	s.copied, err = epoch.LoadCopy(stateDir)
	return s, err
}

// NeedsNewAuthority returns whether the cluster needs a new certificate authority, because no node has the key of
// the old one. Then the certificates of all other nodes become invalid.
func (s *Survivor) NeedsNewAuthority() bool {
	_, err := os.Stat(filepath.Join(s.StateDir, AuthorityFile))
	if s.copied != nil && errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(filepath.Join(s.StateDir, epoch.KeysDir, AuthorityFile))
	}
	return errors.Is(err, fs.ErrNotExist)
}

// Recover makes the node the only voter, and removes the other voters from the cluster, or, with a new
// authority, all other nodes. It returns the newest revision and the removed nodes. After an error or a
// crash, it can be called again.
func (s *Survivor) Recover(ctx context.Context, logger *slog.Logger) (head log.Revision, removed []string, err error) {
	return s.begin(ctx, logger, func(view fsm.View) (next uint64, r epoch.Recovery, err error) {
		next, r = view.Recovery().Epoch+1, epoch.Recovery{Reason: "an operator has run `varve cluster recover`", Alone: s.NeedsNewAuthority()}
		for _, v := range s.Voters {
			r.Lost = append(r.Lost, v.ID)
		}
		switch self, ok := view.NodeByServer(s.ServerID); {
		case s.copied != nil:
			next, r.Known = max(next, s.copied.Epoch), s.copied.Known
			for _, v := range s.copied.OtherVoters(view, s.Node) {
				r.Lost = append(r.Lost, v.ID)
			}
			err = s.noteEpochOfCopy(next)
		case !ok:
			err = fmt.Errorf("node %s was removed from the cluster; recover from another one", s.Node)
		case self.Worker:
			err = fmt.Errorf("node %s never votes, because its token says so; recover from another one", s.Node)
		}
		return next, r, err
	})
}

// noteEpochOfCopy stores that a copy begins an epoch. An operator's word does not prove that its cluster is gone.
func (s *Survivor) noteEpochOfCopy(next uint64) error {
	f, err := epoch.Load(s.StateDir)
	if err != nil {
		return err
	}
	f.Epoch, f.Unproved = max(f.Epoch, next), !s.copied.Proved
	return f.Save(s.StateDir)
}

func (s *Survivor) logConfig(logger *slog.Logger) raftlog.Config {
	return raftlog.Config{Dir: filepath.Join(s.StateDir, "log"), Cluster: s.Cluster, Raft: cluster.RaftConfig(s.Identity), Logger: logger}
}

// KnownRevision returns the newest revision of a cluster that another node has signed, as far as a state directory knows.
func KnownRevision(stateDir, name string) (known log.Revision, err error) {
	heads, err := cluster.OpenWitnessFile(filepath.Join(stateDir, HeadsFile))
	if err != nil {
		return 0, err
	}
	for _, h := range heads.Heads() {
		if h.Cluster == name {
			known = max(known, h.Revision)
		}
	}
	return known, nil
}

// saveAsOnlyVoter writes the files that make this node the only voter at its next start. The change from worker to
// voter comes last. lost says that the cluster has lost nodes.
func (s *Survivor) saveAsOnlyVoter(address string, lost bool) error {
	path := func(name string) string { return filepath.Join(s.StateDir, name) }
	if s.NeedsNewAuthority() { // the agent will issue its own certificate
		if err := removeFiles(s.StateDir, CredentialsFile); err != nil {
			return err
		}
		if _, err := loadOrCreateAuthority(s.StateDir); err != nil {
			return err
		}
	}
	err := WriteVoters(path(VotersFile), []Peer{{ID: s.ServerID, Name: s.Node, Address: address}})
	if err == nil && (lost || s.copied == nil) { // so that the agent ignores --join in a unit file, which names the lost cluster
		err = os.WriteFile(path(JoinedFile), nil, 0o640)
	}
	if err != nil {
		return err
	}
	return setVotes(s.StateDir, true)
}
