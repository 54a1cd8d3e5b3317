//go:build linux

package backup

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// remembers is a witness of some heads.
type remembers []*witness.Head

func (remembers) Keep(*witness.Head) error { return nil }
func (r remembers) Heads() []*witness.Head { return r }

func TestAnOlderLogNeedsAnOperatorOnce(t *testing.T) {
	l, facts := testlog.Open(t)
	asked := 0
	c := Config{
		Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, StateDir: t.TempDir(), BPFRoot: t.TempDir(), Log: l,
		Past: past.New(past.Config{Log: l, Cluster: testlog.Cluster}),
		Witnesses: map[string]cluster.Witness{
			"file": remembers{{Cluster: testlog.Cluster, Node: testlog.Node, Revision: 7, Chain: log.Hash{7}, SignedNS: 1}},
		},
		AwaitOperator: func(context.Context, epoch.Prompt) (epoch.Confirmation, error) {
			asked++
			return epoch.Confirmation{By: "operator"}, nil
		},
		OnWait: func(string) {}, Logger: slog.New(slog.DiscardHandler),
	}
	confirmed, err := Check(t.Context(), c)
	if confirmed == nil || err != nil {
		t.Fatalf("%v, %v", confirmed, err)
	}
	if err := confirmed.Record(t.Context(), facts); err != nil {
		t.Fatal(err)
	}
	confirmed, err = Check(t.Context(), c)
	if confirmed != nil || err != nil || asked != 1 {
		t.Errorf("after the confirmation: %v, %v; asked %d times", confirmed, err, asked)
	}
}

// lateHistory is the log of a worker that has taken a state, and has not fetched the records before it yet.
type lateHistory struct{ past.Log }

func (l lateHistory) First() log.Revision {
	head, _ := l.Head()
	return head + 1
}

// contradicted returns a log of five events, and a witness that remembers another revision 2.
func contradicted(t *testing.T) (Config, *cluster.Facts) {
	t.Helper()
	l, facts := testlog.Open(t)
	c := Config{
		Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, StateDir: t.TempDir(), BPFRoot: t.TempDir(), Log: l,
		Past: past.New(past.Config{Log: l, Cluster: testlog.Cluster}),
		Witnesses: map[string]cluster.Witness{
			"file": remembers{{Cluster: testlog.Cluster, Node: testlog.Node, Revision: 2, Chain: log.Hash{7}, SignedNS: 1}},
		},
		AwaitOperator: func(_ context.Context, p epoch.Prompt) (epoch.Confirmation, error) {
			return epoch.Confirmation{}, p.Why
		},
		OnWait: func(string) {}, Logger: slog.New(slog.DiscardHandler),
	}
	for last := range byte(4) {
		if _, err := facts.Append(t.Context(), testlog.Actor, testlog.Joined(2+last)); err != nil {
			t.Fatal(err)
		}
	}
	return c, facts
}

func TestALogThatWasSetAsideIsRecordedWithoutTheHistory(t *testing.T) {
	later, facts := contradicted(t)
	first := later
	first.SetAside = true
	first.Past = past.New(past.Config{Log: lateHistory{later.Log}, Cluster: testlog.Cluster})
	confirmed, err := Check(t.Context(), first)
	if confirmed == nil {
		t.Fatalf("nothing to record: %v", err)
	}
	if err := confirmed.Record(t.Context(), facts); err != nil {
		t.Fatal(err)
	}
	if _, err := Check(t.Context(), later); err != nil {
		t.Errorf("with the history: %v", err)
	}
}

func TestTheWaitForAnOperatorEndsWithTheLog(t *testing.T) {
	c, _ := contradicted(t)
	c.AwaitOperator = func(ctx context.Context, _ epoch.Prompt) (epoch.Confirmation, error) {
		if err := c.Log.Close(t.Context()); err != nil {
			t.Error(err)
		}
		<-ctx.Done()
		return epoch.Confirmation{}, ctx.Err()
	}
	if _, err := Check(t.Context(), c); !errors.Is(err, log.ErrClosed) {
		t.Errorf("got %v", err)
	}
}
