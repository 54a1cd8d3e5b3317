//go:build linux

package nodes

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
)

func joinMust(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// machine has an empty state directory and an empty kernel. If it has to wait, its start fails with the reason.
func machine(t *testing.T, hostname string) JoinConfig {
	c := JoinConfig{StateDir: t.TempDir(), Node: hostname, OnWait: func(string) {}, OnNetwork: func() {},
		Logger: slog.New(slog.DiscardHandler)}
	c.Kernel.PinDir = filepath.Join(c.StateDir, "no-pins")
	c.Enforce = func(context.Context, *Stored) error { return nil }
	c.AwaitOperator = func(_ context.Context, p epoch.Prompt) (epoch.Confirmation, error) {
		return epoch.Confirmation{}, p.Why
	}
	c.FindMissing = func(context.Context, cluster.Identity, *past.Past, fsm.View) (backup.Missing, error) {
		return backup.Missing{}, nil
	}
	return c
}

func identity(t *testing.T, c JoinConfig) (cluster.Identity, error) {
	id, _, err := Identity(t.Context(), c, c.Read(t.Context()))
	return id, err
}

// releasedCopy makes a copy of node n1 as a release did: without a mark and without keys. It has one certificate.
func releasedCopy(t *testing.T, nodes ...string) JoinConfig {
	c := machine(t, "n1")
	id := cluster.Identity{Cluster: "c1", Node: "n1", ServerID: "id-n1"}
	joinMust(t, cluster.WriteIdentity(c.StateDir, id))
	l, err := raftlog.Open(t.Context(), raftlog.Config{Dir: filepath.Join(c.StateDir, "log"), Cluster: "c1", Raft: cluster.RaftConfig(id)})
	joinMust(t, err)
	add := func(role eventpb.Role, node string, e *eventpb.Event) {
		e.Actor, e.Origin = &eventpb.Actor{Role: role, Name: "test"}, &eventpb.Origin{Cluster: "c1", Node: node}
		_, err := log.AppendOne(t.Context(), l, e)
		joinMust(t, err)
	}
	for _, name := range nodes {
		add(eventpb.Role_ROLE_NODE, name, &eventpb.Event{
			Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: name, ServerId: "id-" + name}},
		})
	}
	add(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id: cluster.NewServerID(), Kind: eventpb.CredentialKind_CERTIFICATE, Role: eventpb.Role_ROLE_READER, Name: "auditor",
	}}})
	joinMust(t, l.Close(t.Context()))
	return c
}

func TestEachCopyBeginsOneEpoch(t *testing.T) {
	asFollower := func(t *testing.T, dir string) {
		joinMust(t,
			errors.Join(os.Rename(filepath.Join(dir, "log", "history"), filepath.Join(dir, "history")), os.RemoveAll(filepath.Join(dir, "log")),
				cluster.WriteIdentity(dir, cluster.Identity{Cluster: "c1", Node: "n1", ServerID: cluster.NewServerID()})))
	}
	marked := func(c epoch.Copy) func(*testing.T, string) {
		return func(t *testing.T, dir string) { joinMust(t, c.Save(dir)) }
	}
	recovered := func(t *testing.T, dir string) {
		s, err := member.OpenSurvivor(dir)
		joinMust(t, err)
		_, _, err = s.Recover(t.Context(), slog.New(slog.DiscardHandler))
		joinMust(t, err)
	}
	one, three := []string{"n1"}, []string{"n1", "n2", "n3"}
	for name, tc := range map[string]struct {
		nodes   []string
		prepare func(*testing.T, string)
		asks    int
	}{
		"one node":                 {one, nil, 0},
		"three nodes":              {three, nil, 1},
		"follower of one":          {one, asFollower, 0},
		"follower of three":        {three, asFollower, 1},
		"archive of three":         {three, marked(epoch.Copy{Archive: true}), 1},
		"proved by Kubernetes":     {three, marked(epoch.Copy{Archive: true, Proved: true}), 0},
		"recovered by an operator": {three, recovered, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, asked := releasedCopy(t, tc.nodes...), 0
			if tc.prepare != nil {
				tc.prepare(t, c.StateDir)
			}
			copied, err := epoch.LoadCopy(c.StateDir)
			joinMust(t, err)
			proved := copied != nil && copied.Proved
			c.AwaitOperator = func(_ context.Context, p epoch.Prompt) (epoch.Confirmation, error) {
				for _, want := range []string{"voters: n2, n3", "varve token create", "new certificates: auditor", "varve log confirm-backup 4"} {
					if !strings.Contains(p.Why.Error(), want) {
						t.Errorf("it does not say %q: %v", want, p.Why)
					}
				}
				asked++
				return epoch.Confirmation{By: "operator", Revision: p.Head}, nil
			}
			for range 2 { // the second start changes nothing
				if id, err := identity(t, c); err != nil || id.ServerID != "id-n1" {
					t.Fatalf("%+v, %v", id, err)
				}
			}
			if f, err := epoch.Load(c.StateDir); err != nil || f.Unproved == proved {
				t.Errorf("it waits for the archive's last leader: %t, want %t (%v)", f.Unproved, !proved, err)
			}
			joinMust(t, c.readLog(t.Context(), func(_ *past.Past, view fsm.View) error {
				if got := view.Recovery().Epoch; got != 1 || asked != tc.asks {
					t.Errorf("epoch %d after %d questions, want epoch 1 after %d", got, asked, tc.asks)
				}
				if who := epoch.LockedOut(view, "n1"); who != "" {
					t.Errorf("the state still has holders of the old CA: %s", who)
				}
				return nil
			}))
		})
	}
}

func TestACopyLeavesTheArchiveToARunningCluster(t *testing.T) {
	c := releasedCopy(t, "n1")
	_, err := identity(t, c)
	joinMust(t, err)
	joinMust(t, c.readLog(t.Context(), func(p *past.Past, view fsm.View) error {
		for node, stateDir := range map[string]string{"n1": c.StateDir, "joined-later": t.TempDir()} {
			t.Run(node, func(t *testing.T) {
				waiting := &archive.Writer{Node: node, Past: p, View: func() fsm.View { return view }, Interval: archive.DefaultInterval}
				leavesTheArchive(t, JoinConfig{StateDir: stateDir, Logger: c.Logger}, waiting)
			})
		}
		return nil
	}))
}

// leavesTheArchive checks that a voter writes to an archive only after the cluster there has ended.
func leavesTheArchive(t *testing.T, c JoinConfig, waiting *archive.Writer) {
	dir := t.TempDir()
	a, err := archive.Open(dir)
	joinMust(t, err)
	waiting.Archive = a

	source := releasedCopy(t, "n1")
	joinMust(t, source.readLog(t.Context(), func(p *past.Past, view fsm.View) error {
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		defer func() { stop(); <-ended }()
		w := &archive.Writer{
			Archive: a, Node: "n2", Past: p, View: func() fsm.View { return view },
			Interval: 100 * time.Millisecond, Leads: func() bool { return true }, Logger: c.Logger,
		}
		w.Head = func(context.Context) (*witness.Head, error) { return nil, errors.New("no key") }
		go func() { defer close(ended); w.Run(ctx) }()
		testwait.Within(t, time.Minute, "a sign of life", func(context.Context) error {
			signs, err := filepath.Glob(filepath.Join(dir, "*", "alive"))
			if len(signs) == 0 {
				err = errors.New("none yet")
			}
			return err
		})
		g, may := &archive.Guard{StateDir: c.StateDir, Writer: waiting}, make(chan bool, 1)
		go func() { may <- g.Await(ctx) }()
		testwait.True(t, "the check says that the archive is in use", func() bool {
			_, err := g.Before(func(context.Context) (string, error) { return "", nil })(ctx)
			return errors.Is(err, archive.ErrInUse) || len(may) > 0
		})
		if stop(); <-may {
			t.Fatal("the copy may write while the cluster does")
		}
		return nil
	}))
	if g := (&archive.Guard{StateDir: c.StateDir, Writer: waiting}); !g.Await(t.Context()) {
		t.Error("the copy may not write after the cluster has ended")
	}
}

// Another voter of the new epoch may lead before the copy's node has waited long enough.
func TestACopySharesTheArchiveWithItsOwnCluster(t *testing.T) {
	c := releasedCopy(t, "n1")
	_, err := identity(t, c)
	joinMust(t, err)
	a, err := archive.Open(t.TempDir())
	joinMust(t, err)

	joinMust(t, c.readLog(t.Context(), func(p *past.Past, view fsm.View) error {
		writer := func(node string) *archive.Writer {
			w := &archive.Writer{
				Archive: a, Node: node, Past: p, View: func() fsm.View { return view },
				Interval: 100 * time.Millisecond, Leads: func() bool { return true }, Logger: c.Logger,
			}
			w.Head = func(context.Context) (*witness.Head, error) { return nil, errors.New("no key") }
			return w
		}
		ctx, stop := context.WithCancel(t.Context())
		leader, ended := writer("n2"), make(chan struct{})
		defer func() { stop(); <-ended }()
		go func() { defer close(ended); leader.Run(ctx) }()
		testwait.True(t, "the leader has written", func() bool { return leader.Copied() > 0 })
		if g := (&archive.Guard{StateDir: c.StateDir, Writer: writer("n1")}); !g.Await(ctx) {
			t.Error("the node never writes to the archive of its own cluster")
		}
		return nil
	}))
	if f, err := epoch.Load(c.StateDir); err != nil || f.Unproved {
		t.Errorf("the next start waits again: %+v, %v", f, err)
	}
}
