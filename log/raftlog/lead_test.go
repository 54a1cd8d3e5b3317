package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// index returns the index of a log among the voters.
func (vs *voters) index(l *Log) int {
	for i, v := range vs.all {
		if v.log == l {
			return i
		}
	}
	vs.t.Fatal("no such server")
	return 0
}

// A leader that is cut off does not know whether its last append was committed, and returns
// that as an error. If the append is repeated with the same request id, the log contains it
// once, whoever the leader is.
func TestAppendOfALostLeaderIsUncertain(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 3, nil)
	fill(t, vs.leader(), "a", 3)
	old := vs.leader()
	vs.connect(vs.index(old), false)
	if _, err := old.Append(t.Context(), namespaceSet("b", "lost")); !errors.Is(err, log.ErrUncertain) || errors.Is(err, log.ErrNotLeader) {
		t.Errorf("the append of a leader without followers: %v", err)
	}
	if err := old.Linearize(t.Context()); !errors.Is(err, log.ErrNotLeader) {
		t.Errorf("a read of a server that lost the lead: %v", err)
	}
	revision, err := appendSurely(t.Context(), vs.leader(), "b", "lost")
	if err != nil {
		t.Fatal(err)
	}
	vs.connect(vs.index(old), true)
	if again, err := appendSurely(t.Context(), old, "b", "lost"); err != nil || again != revision {
		t.Errorf("again: revision %d, %v; the first is at %d", again, err, revision)
	}
	if ids := vs.checkSame(); len(ids) != 4 {
		t.Errorf("%d events, want 4", len(ids))
	}
}

// Without Forward, a follower rejects appends, and so does a learner.
func TestFollowerWithoutForwardRefuses(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 2, func(i int, c *Config) { c.Forward = nil })
	leader := vs.leader()
	follower := vs.all[1-vs.index(leader)].log
	if _, err := follower.Append(t.Context(), namespaceSet("a", "1")); !errors.Is(err, log.ErrNotLeader) || errors.Is(err, log.ErrUncertain) {
		t.Errorf("append: %v", err)
	}
	if err := follower.Linearize(t.Context()); !errors.Is(err, log.ErrNotLeader) {
		t.Errorf("linearize: %v", err)
	}
	if err := follower.Remove(t.Context(), "server-1"); !errors.Is(err, log.ErrNotLeader) {
		t.Errorf("remove: %v", err)
	}
}

// A server that cannot or should not be the leader transfers the leadership, and appends
// continue.
func TestUnfitLeaderHandsOver(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(l *Log, free *atomic.Uint64, ahead *atomic.Int64){
		"full disk":   func(_ *Log, free *atomic.Uint64, _ *atomic.Int64) { free.Store(0) },
		"clock ahead": func(_ *Log, _ *atomic.Uint64, ahead *atomic.Int64) { ahead.Store(int64(time.Hour)) },
		"disk hangs": func(l *Log, _ *atomic.Uint64, _ *atomic.Int64) {
			began := time.Now().Add(-time.Minute)
			l.store.writing.Store(&began)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var free [3]atomic.Uint64
			var ahead [3]atomic.Int64
			vs := newVoters(t, 3, func(i int, c *Config) {
				free[i].Store(1 << 40)
				c.FreeBytes = func() (uint64, error) { return free[i].Load(), nil }
				c.ClockAhead = func() time.Duration { return time.Duration(ahead[i].Load()) }
			})
			old := vs.leader()
			fill(t, old, "a", 2)
			i := vs.index(old)
			changed := old.LeaderChanged()
			spoil(old, &free[i], &ahead[i])
			if _, err := appendSurely(t.Context(), old, "b", "after"); err != nil {
				t.Fatal(err)
			}
			<-changed
			if ids := vs.checkSame(); len(ids) != 3 {
				t.Errorf("%d events, want 3", len(ids))
			}
		})
	}
}

// If every disk is full, an append fails, and the leadership is not transferred again and
// again.
func TestAllDisksFull(t *testing.T) {
	t.Parallel()
	var free atomic.Uint64
	free.Store(1 << 40)
	vs := newVoters(t, 3, func(_ int, c *Config) {
		c.FreeBytes = func() (uint64, error) { return free.Load(), nil }
	})
	fill(t, vs.leader(), "a", 2)
	free.Store(0)
	var err error
	for errors.Is(err, log.ErrNotLeader) || err == nil {
		_, err = vs.leader().Append(t.Context(), namespaceSet("a", "refused"))
	}
	if !errors.Is(err, log.ErrNoSpace) {
		t.Errorf("append: %v", err)
	}
	free.Store(1 << 40)
	fill(t, vs.leader(), "b", 2)
	vs.checkSame()
}

// After a leader was closed, no election is needed, because another server is already the
// leader.
func TestClosingLeaderHandsOver(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 3, nil)
	old := vs.leader()
	i := vs.index(old)
	vs.stop(i)
	fill(t, vs.leader(), "a", 3)
	vs.start(i)
	if err := vs.leader().Remove(t.Context(), vs.all[i].id()); err != nil {
		t.Fatal(err)
	}
	for _, m := range vs.leader().Members() {
		if m.ID == vs.all[i].id() {
			t.Errorf("%+v was removed", m)
		}
	}
	fill(t, vs.leader(), "b", 3)
}

// Servers can join a log that continues from another log's state, and one that was founded
// without a Transport.
func TestJoinASeededLog(t *testing.T) {
	t.Parallel()
	first := open(t, testConfig(t.TempDir()))
	fill(t, first, "first", 20)
	var state bytes.Buffer
	if err := first.View().WriteSnapshot(&state); err != nil {
		t.Fatal(err)
	}
	vs := newVoters(t, 2, func(i int, c *Config) {
		if i > 0 {
			return
		}
		from, err := fsm.ReadSnapshot(&state)
		if err == nil {
			err = Seed(t.Context(), *c, from, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	if _, err := appendSurely(t.Context(), vs.all[1].log, "b", "later"); err != nil {
		t.Fatal(err)
	}
	want := vs.leader().View()
	vs.wait(1, want.Revision())
	if got := vs.all[1].log.View(); got.Revision() != 21 || got.Digest() != want.Digest() || got.Chain() != want.Chain() {
		t.Errorf("revision %d, digest %s, want 21, %s", got.Revision(), got.Digest(), want.Digest())
	}
}

// A follower with a full disk neither stops nor delays the others. When there is space, it
// gets all events.
func TestFollowerWithAFullDiskWaits(t *testing.T) {
	t.Parallel()
	var free [3]atomic.Uint64
	vs := newVoters(t, 3, func(i int, c *Config) {
		free[i].Store(1 << 40)
		c.ReserveBytes = 1 << 20
		c.FreeBytes = func() (uint64, error) { return free[i].Load(), nil }
	})
	fill(t, vs.leader(), "a", 3)
	vs.checkSame()
	leader := vs.leader()
	i := (vs.index(leader) + 1) % 3
	free[i].Store(0)
	fill(t, leader, "b", 3)
	if head, _ := vs.all[i].log.Head(); head != 3 || vs.all[i].log.Err() != nil {
		t.Errorf("the follower with the full disk has revision %d, want 3; %v", head, vs.all[i].log.Err())
	}
	fill(t, vs.all[i].log, "c", 1) // the others have these events
	free[i].Store(1 << 40)
	if ids := vs.checkSame(); len(ids) != 7 {
		t.Errorf("%d events, want 7", len(ids))
	}
}

// Raft is restarted if a full disk refuses the entries that replace removed ones. Without a snapshot, it then applies
// its whole log again.
func TestRestartOfRaftAppliesNothingTwice(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 3, nil)
	mustAppend(t, vs.leader(), namespaceSet("a", "")) // without a request id, which would hide a second time
	i := (vs.index(vs.leader()) + 1) % 3
	vs.wait(i, 1)
	vs.all[i].log.askRestart()
	mustAppend(t, vs.leader(), namespaceSet("b", ""))
	vs.wait(i, 2)
	if got, want := vs.all[i].log.View().Chain(), vs.leader().View().Chain(); got != want {
		t.Errorf("its chain value is %s, the leader's is %s", got, want)
	}
}

// The leader refuses an event, for example because an older node cannot read it. Events of others that a follower
// sends in the same call are committed.
func TestRefusedEventHarmsNoOther(t *testing.T) {
	t.Parallel()
	proposed := make(chan struct{})
	vs := newVoters(t, 2, func(_ int, c *Config) {
		c.Admit = func(e *eventpb.Event) error {
			if e.GetNamespaceSet().GetName() == "refused" {
				return log.ErrInvalid
			}
			return nil
		}
		forward := c.Forward
		c.Forward = func(ctx context.Context, each bool, events [][]byte) ([]log.Result, error) {
			<-proposed // until then, other events wait for the next call
			return forward(ctx, each, events)
		}
	})
	follower := vs.all[1-vs.index(vs.leader())].log
	var all []log.Pending
	for i := range 40 {
		name := fmt.Sprint("ns", i)
		if i%20 == 10 {
			name = "refused"
		}
		p, err := follower.Propose(t.Context(), namespaceSet(name, fmt.Sprint("refused", i)))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	close(proposed)
	for i, p := range all {
		if _, err := p.Wait(t.Context()); (err != nil) != (i%20 == 10) {
			t.Errorf("event %d: %v", i, err)
		}
	}
}

// newest works like the Config.Newest of an agent.
func (vs *voters) newest(ctx context.Context) (log.Revision, error) {
	l, err := vs.findLeader(ctx)
	if err != nil {
		return 0, err
	}
	return l.View().Revision(), nil
}

// deafTransport delivers entries, but loses the answers while deaf is set.
type deafTransport struct {
	*raft.InmemTransport
	deaf *atomic.Bool
}

func (d deafTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	if err := d.InmemTransport.AppendEntries(id, to, q, a); err != nil || !d.deaf.Load() {
		return err
	}
	return errors.New("the answer is lost")
}

// An event without a request id is recorded once, whether or not the next leader has its entry.
func TestAnAppendSurvivesTheLossOfTheLeadership(t *testing.T) {
	t.Parallel()
	for _, delivered := range []bool{false, true} {
		var vs *voters
		vs = newVoters(t, 3, func(_ int, c *Config) {
			c.Newest = func(ctx context.Context) (log.Revision, error) { return vs.newest(ctx) }
		})
		old := vs.leader()
		at := vs.index(old)
		deaf := &vs.all[at].deaf
		if deaf.Store(delivered); !delivered {
			vs.connect(at, false)
		}
		lost := old.LeaderChanged()
		pending, err := old.Propose(t.Context(), namespaceSet("a", ""))
		must(t, err)
		<-lost
		deaf.Store(false)
		vs.connect(at, true)
		results, err := pending.Wait(t.Context())
		if err != nil || results[0].Outcome != log.OutcomeApplied || results[0].Revision != 1 {
			t.Fatalf("delivered %t: %+v, %v", delivered, results, err)
		}
		if head, _ := vs.leader().Head(); head != 1 {
			t.Errorf("delivered %t: the log has %d events", delivered, head)
		}
	}
}
