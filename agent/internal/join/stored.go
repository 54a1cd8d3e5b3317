package join

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/agent/internal/backup"
	"github.com/varve-net/varve/agent/internal/boot"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/past"
)

// Stored is what a stopped node has on its disk.
type Stored struct {
	boot.Directory
	// ID is zero if the machine is no node.
	ID cluster.Identity
	// View is the newest state that can be read. It is read only if the kernel or the decision needs it.
	View fsm.View
	// Booted says that no agent has completed a start in this kernel.
	Booted bool

	err         error // of a file that may be intact, but cannot be read
	files       string
	repairs     []repair
	raft        *raftlog.Stopped
	busy        bool // an agent uses the log
	viewRead    bool
	keys        string // the folder of the credentials
	credentials *trust.Credentials
	others      []member.Peer
	epoch       epoch.File
	copied      *epoch.Copy // nil: the log is no copy
	missing     backup.Missing
}

// repair writes a file whose content is known from others.
type repair struct {
	file  string // empty: none was lost
	write func() error
}

// Read reads the state directory, and writes nothing.
func (n Config) Read(ctx context.Context) *Stored {
	s := &Stored{Directory: boot.Directory{Path: n.StateDir}, files: listFiles(n.StateDir)}
	tables, hostPolicy := dataplane.Pinned(n.Kernel.PinDir)
	s.Booted = !tables
	s.readLogFiles()
	s.readKeys()
	s.readIdentity(ctx, n)
	if !s.Known {
		s.repairs = nil
		s.findOlder(hostPolicy)
		return s
	}
	if s.Booted || n.Thorough {
		s.state(ctx)
	}
	s.readMarks(ctx)
	s.readVoters(ctx, n.NewRole)
	s.readCopy(ctx)
	s.repairKeys(ctx)
	if s.Voter && (s.Unfit() != "" || s.Copied) || !s.Certificate || n.Thorough {
		s.weigh(ctx, n)
	}
	for _, p := range s.others {
		s.Others = append(s.Others, p.Name)
	}
	slices.Sort(s.Others)
	return s
}

func (s *Stored) path(name ...string) string { return filepath.Join(s.Path, filepath.Join(name...)) }

func (s *Stored) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, err := os.Stat(s.path(name))
		return err == nil
	})
}

// hasRun reports whether an agent has enforced a log of this directory.
func (s *Stored) hasRun() bool { return s.has(cluster.HeadsFile, "tables-0.digests") }

// lost reports whether an error comes from a missing or damaged file. Any other one ends the start, for example that of
// a later format.
func (s *Stored) lost(name string, err error) bool {
	if err == nil {
		return false
	}
	content, unreadable := os.ReadFile(s.path(name))
	if errors.Is(unreadable, fs.ErrNotExist) || unreadable == nil && !json.Valid(content) {
		return true
	}
	s.err = errors.Join(s.err, err)
	return false
}

func (s *Stored) rebuild(file string, write func() error) {
	s.repairs = append(s.repairs, repair{file, write})
}

// discard removes a damaged file that the node makes again, or gets from its cluster.
func (s *Stored) discard(file string) {
	if s.has(file) {
		s.rebuild(file, func() error { _, err := setAside(s.Path, file); return err })
	}
}

func (s *Stored) readLogFiles() {
	dir := s.path("log")
	if s.has("history") && !s.has("log/history") { // the copy of a follower
		dir = s.Path
	}
	s.Voter = member.Votes(s.Path)
	var err error
	s.raft, err = raftlog.Inspect(dir)
	if s.busy = errors.Is(err, raftlog.ErrInUse); !s.busy { // else the log reports it when it opens
		s.err = err
	}
}

// state reads View at its first call.
func (s *Stored) state(ctx context.Context) fsm.View {
	if s.viewRead || s.busy {
		return s.View
	}
	var err error
	s.viewRead = true
	if s.View, err = s.raft.State(ctx, s.ID.Cluster, s.ID.ServerID); errors.Is(err, log.ErrUpgradeNeeded) || ctx.Err() != nil {
		s.err = errors.Join(s.err, err) // damage is reported when the log opens
	}
	s.Revision = uint64(s.View.Revision())
	s.NoState = s.Revision == 0 && (s.hasRun() || s.raft.LostEntries != nil)
	return s.View
}

func (s *Stored) readKeys() {
	if !s.has(member.CredentialsFile, member.AuthorityFile) {
		s.keys = epoch.KeysDir
	}
	certificate, key := filepath.Join(s.keys, member.CredentialsFile), filepath.Join(s.keys, member.AuthorityFile)
	var err error
	s.credentials, err = trust.Open(s.path(certificate))
	if s.Certificate = err == nil; s.lost(certificate, err) {
		s.discard(certificate)
	}
	_, err = trust.Load(s.path(key))
	if s.CAKey = err == nil; s.lost(key, err) {
		s.discard(key)
	}
}

// repairKeys lets a voter issue its own certificate, and a node that nobody else trusts make a new CA.
func (s *Stored) repairKeys(ctx context.Context) {
	switch {
	case !s.Voter || s.Decided || s.Copy || s.busy:
	case s.CAKey && !s.Certificate && s.state(ctx).Revision() > 0:
		s.Certificate = true
		s.rebuild(member.CredentialsFile, func() error { return member.NewCluster(s.Path, s.ID.ServerID, hostOf(s.View, s.ID)) })
	case !s.CAKey && s.Certificate && len(s.others) == 0 && epoch.LockedOut(s.state(ctx), s.ID.Node) == "" && !s.NoState:
		s.Certificate = false
		s.discard(member.CredentialsFile)
	}
}

// readIdentity takes a lost identity from the log's record of the server that the certificate or Raft names.
func (s *Stored) readIdentity(ctx context.Context, n Config) {
	var err error
	s.ID, err = cluster.LoadIdentity(s.Path)
	if s.Known = err == nil; s.Known {
		return
	}
	lost := s.lost(cluster.IdentityFile, err)
	a, err := past.OpenArchive(ctx, s.Path, n.Logger)
	if err != nil {
		return // findOlder sees a damaged history
	}
	defer a.History.Close()
	s.ID.Cluster = a.Cluster
	if s.Certificate {
		s.ID.ServerID = s.credentials.ID()
	} else if len(s.raft.Voters) == 1 {
		s.ID.ServerID = s.raft.Voters[0].ID
	}
	self, ok := s.state(ctx).NodeByServer(s.ID.ServerID)
	if !ok || !lost || wasMovedAside(s.Path, s.ID.ServerID) {
		s.ID = cluster.Identity{}
		return
	}
	s.ID.Node, s.Known = self.Name, true
	s.rebuild(cluster.IdentityFile, func() error { return cluster.WriteIdentity(s.Path, s.ID) })
}

// findOlder looks for signs that a machine without an identity was a node.
func (s *Stored) findOlder(hostPolicy bool) {
	joining := s.has(member.JoinSeedFile)
	switch {
	case s.hasRun(), s.has(cluster.IdentityFile, "log/history", "log/raft.db", "history"), !joining && s.has(member.CredentialsFile, member.VotersFile):
		s.Older = fmt.Sprintf("%s has files of a node, but no readable %s; for a new cluster, move that directory away", s.Path, cluster.IdentityFile)
	case hostPolicy:
		s.Older = "The kernel still enforces policies for this host; is the disk of the state directory mounted? For a new cluster, stop the agent and run `varve cleanup`"
	}
	entries, _ := os.ReadDir(s.Path) // it may not exist yet
	for _, e := range entries {
		if s.has(filepath.Join(e.Name(), "log", "history")) && !strings.HasPrefix(e.Name(), asidePrefix) {
			s.Nested = s.path(e.Name())
		}
	}
}

func (s *Stored) readMarks(ctx context.Context) {
	var err error
	if s.epoch, err = epoch.Load(s.Path); s.lost("epoch.json", err) {
		s.epoch = epoch.File{Epoch: s.state(ctx).Recovery().Epoch, Unproved: true}
		s.rebuild("epoch.json", func() error { return s.epoch.Save(s.Path) })
	}
	if _, _, err = epoch.LoadOwner(s.Path); s.lost("owner.json", err) {
		s.discard("owner.json")
	}
	if s.copied, err = epoch.LoadCopy(s.Path); s.lost("log/copy.json", err) {
		s.copied = new(epoch.Copy)
	}
	s.Decided = s.epoch.Begin != nil || s.epoch.Follow != nil
	s.Copied = epoch.WasCopied(s.Path)
	s.Joined = s.has(member.JoinedFile)
}

// readVoters finds the nodes that may lead without this one, and whether this one still has what a voter needs.
func (s *Stored) readVoters(ctx context.Context, promoted bool) {
	voters, err := member.ReadVoters(s.Path)
	damaged := s.lost(member.VotersFile, err)
	onlyMember := len(s.raft.Voters) == 1 && s.raft.Voters[0].ID == s.ID.ServerID
	if s.copied == nil && (damaged || len(voters) == 0 && !onlyMember) {
		if voters = s.possibleVoters(ctx); len(voters) > 0 || damaged {
			s.rebuild(member.VotersFile, func() error { return member.WriteVoters(s.path(member.VotersFile), voters) })
		}
	}
	s.addOthers(voters)
	own := slices.IndexFunc(voters, func(v member.Peer) bool { return v.ID == s.ID.ServerID })
	if own >= 0 && voters[own].Address != "" && !isOwnHost(voters[own].Address) {
		s.state(ctx) // the machine may be a clone
	}
	switch lost := cmp.Or(s.raft.LostEntries, s.raft.LostTerm); {
	case !s.Voter || s.Decided || s.busy:
	case lost != nil:
		s.state(ctx)
		s.LostRaft, s.OnlyTerm = lost.Error(), s.raft.LostEntries == nil
	case s.copied != nil:
	case onlyMember && s.raft.Voters[0].Address == s.ID.ServerID && len(s.others) > 0:
		s.copied = new(epoch.Copy) // the log of a release's backup has no mark, but a member without an address
	case s.raft.HasRaft || promoted:
	case len(s.others) > 0 && own < 0: // it was a worker, or about to get a vote; if the leader still wants that, it says so again
		s.Voter = false
		s.rebuild(member.WorkerFile, func() error { return os.WriteFile(s.path(member.WorkerFile), nil, 0o640) })
	case len(s.others) > 0 || s.hasRun():
		s.LostRaft = s.path("log") + " has none of them"
	}
	if s.LostRaft != "" && s.copied == nil { // the list in the file may be a moment behind
		if all := s.possibleVoters(ctx); s.OnlyTerm || len(all) >= 2 {
			s.addOthers(all)
		}
	}
}

// possibleVoters returns the voters that Raft names. Without its entries, these are all other nodes that may vote.
func (s *Stored) possibleVoters(ctx context.Context) (all []member.Peer) {
	view := s.state(ctx)
	if s.Voter && len(s.raft.Voters) > 0 && s.raft.LostEntries == nil {
		for _, m := range s.raft.Voters {
			v := member.Peer{ID: m.ID, Name: m.ID}
			if node, ok := view.NodeByServer(m.ID); ok {
				v.Name, v.Address = node.Name, node.PeerAddress
			}
			all = append(all, v)
		}
		return all
	}
	return s.votersOf(new(epoch.Copy))
}

func (s *Stored) votersOf(c *epoch.Copy) (all []member.Peer) {
	for _, v := range c.OtherVoters(s.View, s.ID.Node) {
		all = append(all, member.Peer{ID: v.ID, Name: v.Name, Address: v.Address})
	}
	return all
}

func (s *Stored) addOthers(voters []member.Peer) {
	for _, v := range voters {
		if v.ID != s.ID.ServerID && !slices.ContainsFunc(s.others, func(p member.Peer) bool { return p.ID == v.ID }) {
			s.others = append(s.others, v)
		}
	}
}

// readCopy completes the description of a copy (ADR 93).
func (s *Stored) readCopy(ctx context.Context) {
	c := s.copied
	if c == nil || s.Decided || s.busy {
		return
	}
	view := s.state(ctx)
	if head := view.Revision(); head == 0 && !s.NoState || c.Revision != 0 && head > c.Revision || !s.Voter {
		s.copied = nil // a release has continued it, or the node follows its voters anyway
		s.rebuild("", func() error { return epoch.EndCopy(s.Path) })
		return
	}
	s.Copy = true
	c.Known, c.Revision = max(c.Known, c.Revision), view.Revision()
	c.Epoch = max(c.Epoch, s.epoch.Epoch+1, view.Recovery().Epoch+1)
	s.rebuild("", func() error { return c.Unpack(s.Path) })
	// A follower has an id of its own, and the log refuses a node's name to every other id.
	if self, ok := view.Node(s.ID.Node); ok && !self.Left && self.ServerID != "" && self.ServerID != s.ID.ServerID && !c.Archive {
		s.ID.ServerID = self.ServerID
		s.rebuild("", func() error { return cluster.WriteIdentity(s.Path, s.ID) })
	}
	s.addOthers(s.votersOf(c))
}

// weigh finds out what is lost if the node continues alone.
func (s *Stored) weigh(ctx context.Context, n Config) {
	view := s.state(ctx)
	if s.Consequence = epoch.ValidAgain(view); !s.CAKey {
		s.Consequence = epoch.LockedOut(view, s.ID.Node)
	}
	a, err := past.OpenArchive(ctx, s.Path, n.Logger)
	if err != nil {
		return // the open log is compared with the witnesses, too
	}
	s.missing, err = n.FindMissing(ctx, s.ID, a.Past, view)
	s.err = errors.Join(s.err, err, a.History.Close())
	if !s.epoch.SetAside {
		s.Missing = strings.Join(s.missing.Reasons, "; ")
	}
}
