package releases

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testproto"
	"github.com/varve-net/varve/internal/x/netns"
)

// After the finish, the newest release that lacks a field stops with a clear error. Today's agents then continue with all data.
func TestReleaseStopsAfterTheFinish(t *testing.T) {
	t.Parallel()
	lacking := slices.DeleteFunc(testbin.RollbackReleases(), func(release string) bool {
		return testproto.ReleaseReads(t, release, upgrade.Vocabulary())
	})
	release := lacking[len(lacking)-1]
	old := testbin.Release(t, release)
	s := startWriters(openOneVoter(t, release), old)
	s.restart(today)
	questions, _ := s.rollbackQuestions(s.write("upgraded"))
	answers := s.answers(today, questions)
	s.restart(old)

	s.restart(today, "--snapshot-threshold=100000", "--checkpoint-events=100000")
	snapshots := s.snapshots()
	s.Eventually("the finish", func(ctx context.Context) error {
		_, err := s.node.Varve(ctx, "cluster", "upgrade", "finish")
		return err
	})
	s.logHas(s.worker, "upgradeFinished")
	s.end("tail", (*testbin.Process).Kill)
	if !slices.Equal(s.snapshots(), snapshots) {
		t.Fatalf("the event is not only in the tail: the snapshots are %q, want %q", s.snapshots(), snapshots)
	}
	s.tryRelease("in the tail", old)
	s.logHas(s.node, "tail.good.test", "endpoint/shop/tail")

	s.write("finished")
	s.end("snapshot", (*testbin.Process).Stop)
	s.tryRelease("in a snapshot", old)
	s.logHas(s.node, "snapshot.good.test", "endpoint/shop/snapshot")
	s.wantAnswers(today, answers)
	s.VarveLine(s.node, "log verify")
	s.VarveLine(s.worker, "log verify")
}

// snapshots returns the paths of the snapshots and checkpoints of all nodes.
func (w *mixedCluster) snapshots() []string {
	return slices.Concat(w.glob("*/state/log/snapshots/[0-9]*"), w.glob("*/state/log/history/*.checkpoint"))
}

// tryRelease starts a release on each machine, and then today's binary. A worker stops only after it has asked a voter.
func (s *writers) tryRelease(where, old string) {
	netns.KillUsersOf(s.node.Dir) // the DNS proxy
	s.wantUpgradeNeeded(s.node, where, old, "n1/state", archiveDir)
	s.start(s.node, today, s.voterFlags...)
	s.wantUpgradeNeeded(s.worker, where, old, "worker/state")
	s.start(s.worker, today, s.workerFlags...)
}

// wantUpgradeNeeded starts a release. It must stop, and leave the data in some folders as it is.
func (w *mixedCluster) wantUpgradeNeeded(m *testcluster.Machine, where, old string, folders ...string) {
	before := w.files(folders...)
	m.Binary = old
	w.Must(m.Restart())
	select {
	case <-m.Agent.Ended:
	case <-time.After(patience):
		w.Fatalf("finish %s: the release still runs on %s", where, m.Name)
	}
	if m.Agent.Cmd.ProcessState.Success() || !strings.Contains(m.Agent.Log(), "upgrade needed") {
		w.Errorf("finish %s: the release on %s must fail with \"upgrade needed\":\n%s", where, m.Name, m.Agent.Log())
	}
	after := w.files(folders...)
	all := maps.Clone(before)
	maps.Copy(all, after)
	delete(all, "n1/state/log/snapshots/permTest") // an empty file, with which Raft tests that it can write
	for path := range all {
		was, existed := before[path]
		is, exists := after[path]
		if existed != exists || !sameData(path, was, is) {
			w.Errorf("finish %s: the release has changed %s", where, path)
		}
	}
}

// sameData allows what each start writes before it reads an event: its process id, Raft's term, and frames at the WAL's end.
func sameData(path, was, is string) bool {
	name := filepath.Base(path)
	if filepath.Ext(name) == ".wal" {
		return strings.HasPrefix(is, strings.TrimRight(was, "\x00"))
	}
	return was == is || name == "LOCK" || name == "raft.db"
}
