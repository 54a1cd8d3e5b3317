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
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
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
	voters, err := readVoters(stateDir)
	if err != nil {
		return nil, err
	}
	s := &Survivor{Identity: id, StateDir: stateDir, Voted: Votes(stateDir)}
	s.Voters = slices.DeleteFunc(voters, func(p Peer) bool { return p.ID == id.ServerID })
	return s, nil
}

// NeedsNewAuthority returns whether the cluster needs a new certificate authority, because no node has the key of
// the old one. Then the certificates of all other nodes become invalid.
func (s *Survivor) NeedsNewAuthority() bool {
	_, err := os.Stat(filepath.Join(s.StateDir, AuthorityFile))
	return errors.Is(err, fs.ErrNotExist)
}

// Recover makes the node the only voter, and removes the other voters from the cluster, or, with a new
// authority, all other nodes. It returns the newest revision and the removed nodes. After an error or a
// crash, it can be called again.
func (s *Survivor) Recover(ctx context.Context, logger *slog.Logger) (head log.Revision, removed []string, err error) {
	l, err := raftlog.Recover(ctx, raftlog.Config{
		Dir: filepath.Join(s.StateDir, "log"), Cluster: s.Cluster, Raft: cluster.RaftConfig(s.Identity), Logger: logger,
	}, s.Voted)
	if err != nil {
		return 0, nil, err
	}
	self, ok := l.View().NodeByServer(s.ServerID)
	switch {
	case !ok:
		err = fmt.Errorf("node %s was removed from the cluster; recover from another one", s.Node)
	case self.Worker:
		err = fmt.Errorf("node %s never votes, because its token says so; recover from another one", s.Node)
	default:
		removed, err = s.removeOthers(ctx, l)
	}
	head, _ = l.Head()
	if err = errors.Join(err, l.Close(ctx)); err != nil {
		return 0, nil, err
	}
	return head, removed, s.saveAsOnlyVoter(self)
}

func (s *Survivor) removeOthers(ctx context.Context, l *raftlog.Log) (removed []string, err error) {
	all := s.NeedsNewAuthority()
	gone := func(n *fsm.Node) bool {
		return all || slices.ContainsFunc(s.Voters, func(p Peer) bool { return p.ID == n.ServerID })
	}
	for n := range l.View().Nodes() {
		if n.Left || n.ServerID == s.ServerID || !gone(n) {
			continue
		}
		_, err := log.AppendOne(ctx, l, &eventpb.Event{
			Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "cluster-recover:" + s.Node},
			Origin:  &eventpb.Origin{Cluster: s.Cluster, Node: s.Node},
			Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: n.Name}},
		})
		if err != nil {
			return removed, fmt.Errorf("remove node %s: %w", n.Name, err)
		}
		removed = append(removed, n.Name)
	}
	return removed, nil
}

// saveAsOnlyVoter writes the files that make this node the only voter at its next start. The change from worker to
// voter comes last.
func (s *Survivor) saveAsOnlyVoter(self *fsm.Node) error {
	path := func(name string) string { return filepath.Join(s.StateDir, name) }
	if s.NeedsNewAuthority() { // the agent will make a new authority and its own certificate
		if err := os.Remove(path(CredentialsFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	err := errors.Join(
		writeVoters(path(VotersFile), []Peer{{ID: s.ServerID, Name: s.Node, Address: self.PeerAddress}}),
		os.WriteFile(path(joinedFile), nil, 0o640), // so that the agent ignores --join in a unit file, which names the lost cluster
	)
	if err != nil {
		return err
	}
	return setVotes(s.StateDir, true)
}
