//go:build linux

package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

func project(views Log, sync syncFunc) *Loop {
	return newLoop(testlog.Node, views, sync, func() error { return nil }, func(metrics.Round, fsm.View) {}, slog.New(slog.DiscardHandler))
}

func TestProjectorFollowsTheLog(t *testing.T) {
	l, facts := testlog.Open(t)
	var broken atomic.Bool
	p := project(l, func(context.Context, *projections.Tables, projections.Delta) (dataplane.Stats, error) {
		if broken.Load() {
			return dataplane.Stats{}, errors.New("map policy is full")
		}
		return dataplane.Stats{}, nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- p.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ran; err != nil {
			t.Error(err)
		}
	}()

	rev, err := facts.Append(t.Context(), testlog.Actor, testlog.Joined(8))
	if err == nil {
		err = p.Wait(t.Context(), rev)
	}
	if err != nil {
		t.Fatal(err)
	}
	if p.Current().Revision < rev || p.Err() != nil {
		t.Fatalf("in force: %d, %v", p.Current().Revision, p.Err())
	}

	broken.Store(true)
	rev, err = facts.Append(t.Context(), testlog.Actor, testlog.Joined(9))
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Wait(t.Context(), rev); err == nil || p.Err() == nil {
		t.Fatal("a failed round is not told to who waits for it")
	}
	before := p.Current()
	if before.Revision >= rev {
		t.Error("tables that were not written are said to be in force")
	}
	broken.Store(false)
	ctx2, cancel2 := context.WithTimeout(t.Context(), time.Minute)
	defer cancel2()
	for p.Current().Revision < rev {
		select {
		case <-ctx2.Done():
			t.Fatal("a failed round was not tried again")
		case <-time.After(time.Millisecond):
		}
	}
}

// growing is a log that gets a new event a millisecond after somebody waits for one.
type growing struct {
	state *fsm.State
	t     *testing.T
}

func (g *growing) View() fsm.View { return g.state.View() }

func (g *growing) Wait(ctx context.Context, _ log.Revision) error {
	if !timing.Sleep(ctx, time.Millisecond) {
		return ctx.Err()
	}
	e := testlog.Joined(byte(g.state.View().Revision()))
	e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: testlog.Node}, &eventpb.Origin{Cluster: testlog.Cluster, Node: testlog.Node}
	e.Stream, _ = log.StreamOf(e)
	b, err := log.Marshal(e)
	if err == nil {
		_, _, err = g.state.Apply(b)
	}
	if err != nil {
		g.t.Error(err)
	}
	return nil
}

func TestRoundsHurryForWhoWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rounds atomic.Int64
		p := project(&growing{fsm.New(testlog.Cluster), t}, func(context.Context, *projections.Tables, projections.Delta) (dataplane.Stats, error) {
			rounds.Add(1)
			return dataplane.Stats{}, nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = p.Run(ctx) }()

		time.Sleep(100 * minRoundInterval)
		if n := rounds.Load(); n < 95 || n > 101 {
			t.Errorf("%d rounds in a time for 100, with an event a millisecond and nobody who waits", n)
		}
		synctest.Wait()
		for began := time.Now(); time.Since(began) < 100*time.Millisecond; {
			next, asked := p.Current().Revision+1, time.Now()
			if err := p.Wait(ctx, next); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(asked); took > time.Millisecond {
				t.Fatalf("revision %d was in force %v after somebody waited for it", next, took)
			}
		}
	})
}

func TestHoldKeepsRoundsAway(t *testing.T) {
	l, facts := testlog.Open(t)
	p := project(l, func(context.Context, *projections.Tables, projections.Delta) (dataplane.Stats, error) {
		return dataplane.Stats{}, nil
	})
	if _, err := p.Round(t.Context()); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	if err := p.Hold(t.Context(), func(view fsm.View, tables *projections.Tables) error {
		if view.Revision() != tables.Revision {
			t.Errorf("view of revision %d with tables of %d", view.Revision(), tables.Revision)
		}
		if _, err := facts.Append(t.Context(), testlog.Actor, testlog.Joined(9)); err != nil {
			return err
		}
		go func() {
			defer close(done)
			_, _ = p.Round(context.Background())
		}()
		if p.Current() != tables {
			t.Error("a round ran while held")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	<-done
	if p.Current().Revision != l.View().Revision() {
		t.Error("the round did not run afterwards")
	}
}
