package forge

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/policy"
)

const (
	culprit   = "unix:uid=1000,gid=1000,pid=7"
	scapegoat = "unix:uid=1001,gid=1001,pid=7"
)

// victim has the state directory of a node, and heads of its log that were kept elsewhere.
type victim struct {
	dir  string
	kept *witness.Head
	live []log.Hash // digests of the tables when the agent stopped
}

func openLog(t *testing.T, dir string) (*raftlog.Log, error) {
	t.Helper()
	id, err := cluster.LoadOrCreateIdentity(dir, "c", "n")
	if err != nil {
		t.Fatal(err)
	}
	return raftlog.Open(t.Context(), raftlog.Config{Dir: filepath.Join(dir, "log"), Cluster: "c", Raft: cluster.RaftConfig(id), NoTrailingLogs: true, SegmentBytes: 2000})
}

func closeLog(t *testing.T, l *raftlog.Log) {
	t.Helper()
	if err := l.Close(context.WithoutCancel(t.Context())); err != nil {
		t.Fatal(err)
	}
}

// newVictim makes a log with a checkpoint, a Raft snapshot, and later events.
func newVictim(t *testing.T) victim {
	t.Helper()
	v := victim{dir: t.TempDir()}
	l, err := openLog(t, v.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer closeLog(t, l)
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	add := func(role eventpb.Role, actor string, e *eventpb.Event) {
		e.Actor, e.Origin = &eventpb.Actor{Role: role, Name: actor}, &eventpb.Origin{Cluster: "c", Node: "n"}
		if e.Stream, err = log.StreamOf(e); err != nil {
			t.Fatal(err)
		}
		if r, err := l.Append(t.Context(), e); err != nil || r[0].Outcome != log.OutcomeApplied {
			t.Fatalf("%v, %v", r, err)
		}
	}
	add(eventpb.Role_ROLE_NODE, "agent:n", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n", Key: key.Public().(ed25519.PublicKey)}}})
	for i := range 40 {
		manifest := fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p%d}, spec: {endpointSelector: {}, ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}]}}`, i)
		policies, _, err := policy.Parse("", []byte(manifest), policy.Options{Cluster: "c"})
		if err != nil {
			t.Fatal(err)
		}
		add(eventpb.Role_ROLE_ADMIN, culprit, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policies[0].Set}})
		if i == 20 {
			view := l.View()
			if err := errors.Join(l.History().WriteCheckpoint(view.Revision(), view.WriteSnapshot), l.Snapshot(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
	}
	if v.kept, err = past.HeadOf(l.View()).Sign(key); err != nil {
		t.Fatal(err)
	}
	v.live = l.View().TableHashes()
	return v
}

// blame replaces the name of an event's actor.
func blame(e *eventpb.Event) {
	if e.Actor.Name == culprit {
		e.Actor.Name = scapegoat
	}
}

// widen changes a policy so that it allows everybody.
func widen(r *eventpb.SnapshotRecord) {
	if p := r.GetPolicy(); p != nil {
		for _, s := range p.Set.Specs {
			s.Ingress = []*eventpb.Rule{{AnyPeer: true}}
		}
	}
}

// Each case changes one kind of file in the state directory, with correct checksums. It names who notices the
// change: an agent when it starts, `varve log verify` (and the agent after each start), or only a head that
// was kept elsewhere.
func TestWhoNoticesAForger(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		forge   func(ctx context.Context, v victim) error
		start   bool // the agent does not start
		verify  bool // `varve log verify` finds it
		witness bool // a kept head shows it
	}{
		"nothing changed": {func(context.Context, victim) error { return nil }, false, false, false},
		"another culprit in the whole log": {func(ctx context.Context, v victim) error {
			return Log(ctx, v.dir, blame)
		}, false, false, true},
		"another culprit in the history": {func(ctx context.Context, v victim) error {
			return History(ctx, v.dir, blame)
		}, true, false, true},
		"another culprit in Raft's log": {func(_ context.Context, v victim) error {
			return Entries(v.dir, blame)
		}, true, false, false},
		"a wider policy in checkpoints": {func(_ context.Context, v victim) error {
			return Checkpoints(v.dir, widen)
		}, false, true, false},
		"a wider policy in Raft's snapshot": {func(_ context.Context, v victim) error {
			return RaftSnapshots(v.dir, widen)
		}, false, true, false},
		"a wider policy in both, and no history before": {func(_ context.Context, v victim) error {
			h, err := history.Open(filepath.Join(v.dir, "log", "history"), 0, quiet)
			if err != nil {
				return err
			}
			return errors.Join(h.DropBefore(h.Checkpoints()[0]+1), h.Close(), Checkpoints(v.dir, widen), RaftSnapshots(v.dir, widen))
		}, false, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVictim(t)
			if err := c.forge(t.Context(), v); err != nil {
				t.Fatal(err)
			}
			// An auditor has this copy.
			a, err := past.OpenArchive(t.Context(), v.dir, quiet)
			if err != nil {
				t.Fatal(err)
			}
			defer a.History.Close()
			head, _ := a.History.Last()
			now, err := a.View(t.Context(), head)
			if err != nil {
				t.Fatal(err)
			}
			err = a.CheckHead(t.Context(), now, v.kept)
			if _, told := errors.AsType[*past.DivergedError](err); told != c.witness || err != nil && !told {
				t.Errorf("the witness says %v, want it to tell: %t", err, c.witness)
			}
			_, damaged := a.Verify(t.Context(), a.History, head)
			l, refused := openLog(t, v.dir)
			if (refused != nil) != c.start {
				t.Fatalf("the start: %v, want it refused: %t", refused, c.start)
			}
			if refused != nil {
				return
			}
			defer closeLog(t, l)
			if found := damaged != nil || l.View().Digest() != now.Digest(); found != c.verify {
				t.Errorf("found by a comparison: %t (%v), want %t", found, damaged, c.verify)
			}
		})
	}
}

// If somebody replaces the directory with an older copy, the history ends too early.
func TestOlderCopy(t *testing.T) {
	t.Parallel()
	v := newVictim(t)
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(v.dir)); err != nil {
		t.Fatal(err)
	}
	l, err := openLog(t, v.dir)
	if err != nil {
		t.Fatal(err)
	}
	e := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "later"}}, Stream: "namespace/later",
		Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, Origin: &eventpb.Origin{Cluster: "c", Node: "n"}}
	if _, err := l.Append(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	newest := l.View()
	closeLog(t, l)
	if l, err = openLog(t, copied); err != nil {
		t.Fatal(err)
	}
	defer closeLog(t, l)
	p := past.New(past.Config{Log: l, Cluster: "c", Checkpoints: l.History()})
	remembers := func(now fsm.View) error {
		return p.CheckChain(t.Context(), now, newest.Revision(), newest.Chain(), newest.TimeNS())
	}
	if err := remembers(l.View()); err == nil || !strings.Contains(err.Error(), "the events after its end are lost") {
		t.Errorf("got %v", err)
	}
	// After a confirmation, this is no problem any more, also when the log has passed that revision.
	view := l.View()
	chain := view.Chain()
	b := &eventpb.Event{Stream: "backup/n", Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "ann"}, Origin: &eventpb.Origin{Cluster: "c", Node: "n"},
		Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{Node: "n", Revision: uint64(view.Revision()), Chain: chain[:], Known: uint64(newest.Revision())}}}
	if r, err := l.Append(t.Context(), b); err != nil || r[0].Outcome != log.OutcomeApplied {
		t.Fatalf("%v, %v", r, err)
	}
	other, ok := errors.AsType[*past.DivergedError](remembers(l.View()))
	if !ok || other.Rewind == nil {
		t.Errorf("after it was confirmed: %v", other)
	}
}
