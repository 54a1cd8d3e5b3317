//go:build linux

package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// takeTimeout limits the download of another node's events.
const takeTimeout = 10 * time.Minute

// ahead returns the node whose log goes furthest beyond this one. A node that may vote comes first, because the only voter
// takes its events without an operator.
func (s *start) ahead() (best BootAhead) {
	for _, name := range slices.Sorted(maps.Keys(s.answers)) {
		status := s.answers[name].status
		if status.GetRevision() <= s.Revision {
			continue
		}
		node, known := s.View.Node(name)
		mayVote := known && !node.Worker && node.ServerID == status.ServerId
		better := status.Revision > best.Revision
		if mayVote != best.MayVote && len(s.Others) == 0 {
			better = mayVote
		}
		if better {
			best = BootAhead{Node: name, Revision: status.Revision, MayVote: mayVote, Failed: textOf(s.notTaken)}
		}
	}
	return best
}

// silent returns the other nodes of the state that have not answered. No node follows the copy of an archive, so none
// drops events for it.
func (s *start) silent() (names []string) {
	if (s.Copy && s.copied.Archive) || s.replacesOnlyNode() {
		return nil
	}
	for n := range recorded.Members(s.View) {
		_, answers := s.answers[n.Name]
		isWorker := !n.Left && n.Name != s.ID.Node && !slices.Contains(s.Others, n.Name)
		if isWorker && !answers {
			names = append(names, n.Name)
		}
	}
	return names
}

// replacesOnlyNode reports whether the state is a single host's, which an operator has restored under another name.
func (s *start) replacesOnlyNode() bool {
	members := slices.DeleteFunc(slices.Collect(recorded.Members(s.View)), func(n *fsm.Node) bool { return n.Left })
	return len(members) == 1 && members[0].Name != s.ID.Node
}

// takeEvents adds the later events of the node that is ahead to the history. A failure becomes evidence.
func (s *start) takeEvents(ctx context.Context) error {
	from := s.ahead()
	s.OnWait("the node copies the later events of node " + from.Node)
	err := s.copyEvents(ctx, s.answers[from.Node].address, log.Revision(from.Revision))
	if err != nil {
		s.Logger.Warn("the later events of another node cannot be copied", "node", from.Node, "error", err)
		s.notTaken, s.notTakenAt = err, time.Now()
	} else {
		s.Logger.Warn("the node has taken the later events of another node", "node", from.Node, "had", s.Revision, "has", from.Revision)
	}
	return cmp.Or(ctx.Err(), errDecideAgain)
}

// copyEvents changes the log only after the events up to last have arrived, and a replay has confirmed them.
func (s *start) copyEvents(ctx context.Context, address string, last log.Revision) (err error) {
	own, err := history.Open(s.path("log", "history"), 0, s.Logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, own.Close()) }()
	have, _ := own.Last()
	file, err := os.CreateTemp(s.StateDir, "later")
	if err != nil {
		return err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil { // so a crash leaves nothing behind
		return err
	}
	if err := s.download(ctx, file, address, have+1, last); err != nil {
		return err
	}
	later, err := history.OpenFile(fmt.Sprint("/proc/self/fd/", file.Fd()), s.Logger)
	if err != nil {
		return err
	}
	defer later.Close()
	state := fsm.Resume(s.View)
	if err := replay.Run(ctx, later, last, state); err != nil {
		return fmt.Errorf("its events do not continue this log: %w", err)
	}
	if end, _ := later.Last(); end != last {
		return fmt.Errorf("it has sent the events up to revision %d, not %d", end, last)
	}
	if err := s.prepareFor(state.View()); err != nil {
		return err
	}
	return cmp.Or(own.AppendFrom(later), own.Sync())
}

// prepareFor stores that the history is about to end with a later state. Raft's files would contradict that.
func (s *start) prepareFor(view fsm.View) error {
	if s.Copy {
		s.copied.Revision = view.Revision()
		if !slices.Equal(mayVote(view), mayVote(s.View)) && len(mayVote(view)) >= 3 { // others may have got votes since
			s.copied.Voters = nil
		}
		if err := s.copied.Save(s.StateDir); err != nil {
			return err
		}
	}
	return s.setRaftAside()
}

func (s *start) setRaftAside() error {
	if !s.has(raftFiles...) {
		return nil
	}
	_, err := setAside(s.StateDir, raftFiles...)
	return err
}

var raftFiles = []string{"log/raft.db", "log/wal", "log/snapshots"}

// download writes the records from first to last of the node at an address, as `varve log export` does.
func (s *start) download(ctx context.Context, w io.Writer, address string, first, last log.Revision) error {
	ctx, cancel := context.WithTimeout(ctx, takeTimeout)
	defer cancel()
	c, err := api.New(address, api.WithoutSession(), api.WithCredentials(s.credentials))
	if err != nil {
		return err
	}
	defer c.Close()
	stream, err := c.Log.Export(ctx, connect.NewRequest(&varvev1.ReadRequest{First: uint64(first), Last: uint64(last)}))
	if err != nil {
		return err
	}
	defer stream.Close()
	for stream.Receive() {
		if _, err := w.Write(stream.Msg().Data); err != nil {
			return err
		}
	}
	return stream.Err()
}
