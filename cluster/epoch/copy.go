package epoch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Copy describes a log from which no node has continued yet: a backup, a restored snapshot, the copy of a follower, or
// the log of an archive (ADR 93). Its file is inside the log's folder, so that it moves with the log.
type Copy struct {
	// Revision is the last one of the copy. If the log has more, a release has continued it, and it is no copy any more.
	// It is 0 if the copy has no file.
	Revision log.Revision `json:"revision"`
	// Voters are those of the cluster when the copy was made; nil: unknown.
	Voters []Voter `json:"voters,omitempty"`
	// Archive is set if the copy comes from an archive that no leader writes to. No node of the copy stays then.
	Archive bool `json:"archive,omitempty"`
	// Proved says that an orchestrator has proved that no machine with the log is left.
	Proved bool `json:"proved,omitempty"`
	// Epoch is the lowest one that the copy may begin, and Known the newest revision that has existed.
	Epoch uint64       `json:"epoch,omitempty"`
	Known log.Revision `json:"known,omitempty"`
}

// KeysDir is the folder of a backup that has the files of [KeyFiles].
const KeysDir = "keys"

// KeyFiles are the files of a state directory that `varve log backup --with-keys` copies.
var KeyFiles = []string{"authority.pem", "signing.key", "node.pem"}

func copyPath(stateDir string) string { return filepath.Join(stateDir, "log", "copy.json") }

func exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return !errors.Is(err, fs.ErrNotExist)
}

// LoadCopy returns nil if a state directory is no copy. Copies of releases, restored snapshots and copies of followers
// have no file. They have a history, but none of the files that an agent writes beside it.
func LoadCopy(stateDir string) (*Copy, error) {
	c := new(Copy)
	found, err := readJSON(copyPath(stateDir), c, "restore the file from the copy")
	if err != nil {
		return nil, err
	}
	if !found {
		ran := slices.ContainsFunc([]string{"node.pem", "voters.json", "facts", "tables-0.digests"}, func(name string) bool {
			return exists(stateDir, name)
		})
		if ran || (!exists(stateDir, "log", "history") && !exists(stateDir, "history")) {
			return nil, nil
		}
	}
	return c, nil
}

// Save returns when the file is durable.
func (c *Copy) Save(stateDir string) error {
	return writeJSON(copyPath(stateDir), c)
}

// EndCopy says that a node continues the log of a state directory.
func EndCopy(stateDir string) error {
	if err := os.Remove(copyPath(stateDir)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return durable.SyncDir(filepath.Join(stateDir, "log"))
}

// EndCopyAndFollow is [EndCopy] for a node that catches up. It also makes the log fetch the records from before the copy's
// first one. A node whose history is shorter than the leader's gets no vote.
func EndCopyAndFollow(stateDir string) error {
	// Package raftlog fetches while this file exists. The folder is missing if the node has set its log aside.
	if err := os.WriteFile(filepath.Join(stateDir, "log", "older"), nil, 0o640); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return EndCopy(stateDir)
}

// Unpack moves the parts of a copy to where an agent has them: the history of a follower, and the keys of a backup. Keys
// that the directory has already are newer, and stay. After a crash, call it again.
func (c *Copy) Unpack(stateDir string) error {
	dir := filepath.Join(stateDir, "log")
	if !exists(dir, "history") {
		lock, err := durable.Lock(stateDir)
		if err != nil {
			return fmt.Errorf("%w; stop `varve log follow`, or use a copy of its directory", err)
		}
		defer lock.Close()
		if err := errors.Join(os.MkdirAll(dir, 0o750), os.Rename(filepath.Join(stateDir, "history"), filepath.Join(dir, "history"))); err != nil {
			return err
		}
	}
	if err := c.Save(stateDir); err != nil { // with keys, only the file shows that this is a copy
		return err
	}
	for _, name := range KeyFiles {
		from, to := filepath.Join(stateDir, KeysDir, name), filepath.Join(stateDir, name)
		var err error
		switch {
		case !exists(from):
		case exists(to):
			err = os.Remove(from)
		default:
			err = errors.Join(os.Chmod(from, 0o600), os.Rename(from, to))
		}
		if err != nil {
			return err
		}
	}
	_ = os.Remove(filepath.Join(stateDir, KeysDir)) // it may be missing, or have files of users
	return durable.SyncDir(stateDir)
}

// OtherVoters returns the nodes that may lead the cluster of the copy, except the node with this name. view is the
// copy's state.
func (c *Copy) OtherVoters(view fsm.View, node string) []Voter {
	voters := slices.Clone(c.Voters)
	if voters == nil {
		for n := range recorded.Members(view) {
			if !n.Left && !n.Worker {
				voters = append(voters, Voter{Name: n.Name, ID: n.ServerID, Address: n.PeerAddress})
			}
		}
		// A cluster has one voter until three nodes may vote. A machine that the copy does not know replaces that voter.
		_, known := view.Node(node)
		replacesOnlyVoter := !known && len(voters) == 1
		if (c.Archive && len(voters) < 3) || replacesOnlyVoter {
			return nil
		}
	}
	return slices.DeleteFunc(voters, func(v Voter) bool { return v.Name == node })
}

// LockedOut says who loses access if a node continues from a state with a new CA, and what they must do. It returns ""
// if nobody does.
func LockedOut(view fsm.View, node string) string {
	var nodes, holders, clusters, all []string
	for n := range recorded.Members(view) {
		if !n.Left && n.Name != node {
			nodes = append(nodes, n.Name)
		}
	}
	for c := range view.Credentials() {
		if c.Kind == eventpb.CredentialKind_CERTIFICATE {
			holders = append(holders, c.Name)
		}
	}
	for c := range view.RemoteClusters() {
		clusters = append(clusters, c.Name)
	}
	add := func(what string, names []string) {
		if len(names) > 0 {
			all = append(all, what+": "+phrase.List(names, maxNames))
		}
	}
	add("these nodes must join again, with a new token and --reset", nodes)
	add("these clients need new certificates", holders)
	add("these clusters must be connected again", clusters)
	return strings.Join(all, "; ")
}

// ValidAgain warns that a node which continues from a state with its old CA has lost later revocations. It returns "" if
// the state has no certificate or token.
func ValidAgain(view fsm.View) string {
	var names []string
	for c := range view.Credentials() {
		if c.Kind == eventpb.CredentialKind_CERTIFICATE {
			names = append(names, "certificate "+c.Name)
		} else {
			names = append(names, "token "+c.ID)
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return "credentials that were revoked after the copy are valid again, so check these and revoke them again: " +
		phrase.List(names, maxNames)
}

// maxNames is how many names a message lists.
const maxNames = 10
