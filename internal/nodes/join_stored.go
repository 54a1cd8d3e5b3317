//go:build linux

package nodes

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// Stored is what a stopped node has on its disk.
type Stored struct {
	BootDirectory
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
	listed      []member.Peer // hosts of the setting `join` that a copy does not know
	epoch       epoch.File
	copied      *epoch.Copy // nil: the log is no copy
	missing     backup.Missing
	marks       MarkFolder
	mark        *Mark // nil: the machine has none
}

// repair writes a file whose content is known from others.
type repair struct {
	file  string // empty: none was lost
	write func() error
}

// Read reads the state directory, and writes nothing.
func (n JoinConfig) Read(ctx context.Context) *Stored {
	s := &Stored{BootDirectory: BootDirectory{Path: n.StateDir}, files: listFiles(n.StateDir)}
	tables, hostPolicy := dataplane.Pinned(n.Kernel.PinDir)
	s.Booted = !tables
	s.readLogFiles()
	s.readKeys()
	s.readIdentity(ctx, n)
	s.readNodeMark(n)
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
	unfitVoter := s.Voter && (s.Unfit() != "" || s.Copied)
	if unfitVoter || !s.Certificate || n.Thorough {
		s.weigh(ctx, n)
	}
	s.readEnforced()
	s.addListed(n)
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
	if errors.Is(unreadable, fs.ErrNotExist) || (unreadable == nil && !json.Valid(content)) {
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
	s.busy = errors.Is(err, raftlog.ErrInUse)
	if !s.busy { // else the log reports it when it opens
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
	s.View, err = s.raft.State(ctx, s.ID.Cluster, s.ID.ServerID)
	if errors.Is(err, log.ErrUpgradeNeeded) || ctx.Err() != nil {
		s.err = errors.Join(s.err, err) // damage is reported when the log opens
	}
	s.Revision = uint64(s.View.Revision())
	s.NoState = s.Revision == 0 && (s.hasRun() || s.raft.LostEntries != nil)
	return s.View
}

func (s *Stored) readMarks(ctx context.Context) {
	var err error
	s.epoch, err = epoch.Load(s.Path)
	if s.lost("epoch.json", err) {
		s.epoch = epoch.File{Epoch: s.state(ctx).Recovery().Epoch, Unproved: true}
		s.rebuild("epoch.json", func() error { return s.epoch.Save(s.Path) })
	}
	if _, _, err = epoch.LoadOwner(s.Path); s.lost("owner.json", err) {
		s.discard("owner.json")
	}
	s.copied, err = epoch.LoadCopy(s.Path)
	if s.lost("log/copy.json", err) {
		s.copied = new(epoch.Copy)
	}
	s.Decided = s.epoch.Begin != nil || s.epoch.Follow != nil
	s.Copied = epoch.WasCopied(s.Path)
	s.Joined = s.has(member.JoinedFile)
}

// readEnforced notices a lost end of the history after a boot. The witnesses may be minutes behind.
func (s *Stored) readEnforced() {
	alone := len(s.others) == 0
	changesEpoch := s.epoch.SetAside || s.epoch.Due > 0
	if !s.Booted || s.busy || alone || s.Copy || s.Copied || changesEpoch {
		return
	}
	if all, _ := digestlog.Read(s.Path); len(all) > 0 { // the agent reports damage when it opens these files
		s.Enforced = uint64(all[len(all)-1].Revision)
	}
}

// readCopy completes the description of a copy (ADR 93).
func (s *Stored) readCopy(ctx context.Context) {
	c := s.copied
	if c == nil || s.Decided || s.busy {
		return
	}
	view := s.state(ctx)
	head := view.Revision()
	empty := head == 0 && !s.NoState
	continued := c.Revision != 0 && head > c.Revision
	if empty || continued || !s.Voter {
		s.copied = nil // a release has continued it, or the node follows its voters anyway
		s.rebuild("", func() error { return epoch.EndCopy(s.Path) })
		return
	}
	s.Copy = true
	c.Known, c.Revision = max(c.Known, c.Revision), view.Revision()
	c.Epoch = max(c.Epoch, s.epoch.Epoch+1, view.Recovery().Epoch+1)
	s.rebuild("", func() error { return c.Unpack(s.Path) })
	// A follower has an id of its own, and the log refuses a node's name to every other id.
	self, ok := view.Node(s.ID.Node)
	isMember := ok && !self.Left && self.ServerID != ""
	if isMember && self.ServerID != s.ID.ServerID && !c.Archive {
		s.ID.ServerID = self.ServerID
		s.rebuild("", func() error { return cluster.WriteIdentity(s.Path, s.ID) })
	}
	s.addOthers(s.votersOf(c))
}

// weigh finds out what is lost if the node continues alone.
func (s *Stored) weigh(ctx context.Context, n JoinConfig) {
	view := s.state(ctx)
	s.Consequence = epoch.ValidAgain(view)
	if !s.CAKey {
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
