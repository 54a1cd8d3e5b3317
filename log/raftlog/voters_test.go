package raftlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log"
)

// voters contains the servers of a cluster that run in one process. They exchange messages
// in memory.
type voters struct {
	t     testing.TB
	all   []*voter
	mu    sync.Mutex
	moved signal // wakes when a server starts or stops
}

type voter struct {
	config Config
	net    *raft.InmemTransport
	log    *Log // nil while the server does not run
	cut    bool // disconnected from the others
	deaf   atomic.Bool
}

func (v *voter) id() string { return string(v.config.Raft.LocalID) }

func (v *voter) address() string { return "address-of-" + v.id() }

// newVoters creates a cluster of n servers: the first one founds it, and the others join.
func newVoters(t testing.TB, n int, change func(i int, c *Config)) *voters {
	t.Helper()
	vs := &voters{t: t}
	for i := range n {
		vs.startNew(change)
		if i > 0 {
			vs.join(i)
		}
	}
	return vs
}

// startNew starts one more server. All but the first wait to be added.
func (vs *voters) startNew(change func(i int, c *Config)) {
	vs.t.Helper()
	i := len(vs.all)
	c := testConfig(vs.t.TempDir())
	c.Raft = cluster.RaftConfig(cluster.Identity{Cluster: testCluster, Node: fmt.Sprint("n", i+1), ServerID: fmt.Sprint("server-", i+1)})
	c.Join = i > 0
	c.Forward = vs.forward
	if change != nil {
		change(i, &c)
	}
	vs.all = append(vs.all, &voter{config: c})
	vs.start(i)
}

func (vs *voters) join(i int) {
	vs.t.Helper()
	vs.addLearner(i)
	vs.promote(i)
}

func (vs *voters) addLearner(i int) {
	vs.t.Helper()
	v := vs.all[i]
	vs.changeMembers(func(leader *Log) error { return leader.AddLearner(vs.t.Context(), v.id(), v.address()) })
	head, _ := vs.leader().Head()
	vs.wait(i, head)
}

func (vs *voters) promote(i int) {
	vs.t.Helper()
	vs.changeMembers(func(leader *Log) error { return leader.Promote(vs.t.Context(), vs.all[i].id()) })
}

// changeMembers works like an agent: the next leader repeats a change whose leader is lost.
func (vs *voters) changeMembers(change func(leader *Log) error) {
	vs.t.Helper()
	err := change(vs.leader())
	for errors.Is(err, log.ErrNotLeader) || errors.Is(err, log.ErrUncertain) {
		err = change(vs.leader())
	}
	must(vs.t, err)
}

// start opens the log of a server and connects it to the others.
func (vs *voters) start(i int) *Log {
	vs.t.Helper()
	v := vs.all[i]
	_, v.net = raft.NewInmemTransport(raft.ServerAddress(v.address()))
	v.config.Transport = deafTransport{v.net, &v.deaf}
	vs.connect(i, true)
	l, err := Open(vs.t.Context(), v.config)
	if err != nil {
		vs.t.Fatalf("%s: %v", v.id(), err)
	}
	vs.mu.Lock()
	v.log = l
	vs.mu.Unlock()
	vs.moved.wake()
	vs.t.Cleanup(func() { closeLog(vs.t, l) })
	return l
}

func (vs *voters) stop(i int) {
	vs.t.Helper()
	v := vs.all[i]
	vs.mu.Lock()
	l := v.log
	v.log = nil
	vs.mu.Unlock()
	closeLog(vs.t, l)
	vs.moved.wake()
}

// kill stops a server that cannot tell the others about it first.
func (vs *voters) kill(i int) {
	vs.t.Helper()
	vs.connect(i, false)
	vs.stop(i)
}

// connect connects a server to the others, or disconnects it.
func (vs *voters) connect(i int, on bool) {
	v := vs.all[i]
	vs.mu.Lock()
	v.cut = !on
	vs.mu.Unlock()
	for _, o := range vs.all {
		if o == v || o.net == nil {
			continue
		}
		if on && !o.cut {
			o.net.Connect(v.net.LocalAddr(), v.net)
			v.net.Connect(o.net.LocalAddr(), o.net)
		} else {
			o.net.Disconnect(v.net.LocalAddr())
			v.net.Disconnect(o.net.LocalAddr())
		}
	}
}

// running returns the open logs.
func (vs *voters) running() (out []*Log) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for _, v := range vs.all {
		if v.log != nil {
			out = append(out, v.log)
		}
	}
	return out
}

// reachable returns the open logs of the servers that are not disconnected.
func (vs *voters) reachable() (out []*Log) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for _, v := range vs.all {
		if v.log != nil && !v.cut {
			out = append(out, v.log)
		}
	}
	return out
}

// leader waits until a server leads, and returns its log.
func (vs *voters) leader() *Log {
	vs.t.Helper()
	l, err := vs.findLeader(vs.t.Context())
	if err != nil {
		vs.t.Fatal(err)
	}
	return l
}

func (vs *voters) findLeader(ctx context.Context) (*Log, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		changed := []<-chan struct{}{vs.moved.next()}
		for _, l := range vs.reachable() {
			changed = append(changed, l.LeaderChanged())
			if l.canCommit() && l.Linearize(ctx) == nil {
				return l, nil
			}
			if l.currentRaft().State() == raft.Leader { // nothing wakes when its slow write or its failed transfer ends
				again := make(chan struct{})
				time.AfterFunc(10*time.Millisecond, func() { close(again) })
				changed = append(changed, again)
			}
		}
		if err := waitAny(ctx, changed); err != nil {
			return nil, fmt.Errorf("no server leads: %w", err)
		}
	}
}

func waitAny(ctx context.Context, any []<-chan struct{}) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	woken := errors.New("woken")
	for _, c := range any {
		go func() {
			select {
			case <-c:
				cancel(woken)
			case <-ctx.Done():
			}
		}()
	}
	<-ctx.Done()
	if err := context.Cause(ctx); err != woken {
		return err
	}
	return nil
}

// forward works like the Config.Forward of an agent.
func (vs *voters) forward(ctx context.Context, each bool, events [][]byte) ([]log.Result, error) {
	for {
		l, err := vs.findLeader(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", log.ErrNotLeader, err)
		}
		results, err := l.AppendEncoded(ctx, each, events)
		if !errors.Is(err, log.ErrNotLeader) {
			return results, err
		}
	}
}

// wait waits until a server has applied a revision.
func (vs *voters) wait(i int, revision log.Revision) {
	vs.t.Helper()
	if err := vs.all[i].log.Wait(vs.t.Context(), revision); err != nil {
		vs.t.Fatal(err)
	}
}

// checkSame checks that all running servers reach the same log and state, and returns the
// revision of each request id.
func (vs *voters) checkSame() map[string]log.Revision {
	vs.t.Helper()
	leader := vs.leader()
	want := leader.View()
	for i, v := range vs.all {
		if v.log == nil {
			continue
		}
		vs.wait(i, want.Revision())
		got := v.log.View()
		if got.Revision() != want.Revision() || got.Chain() != want.Chain() || got.Digest() != want.Digest() {
			vs.t.Errorf("%s is at revision %d, chain %s, digest %s; but the leader at %d, %s, %s", v.id(),
				got.Revision(), got.Chain(), got.Digest(), want.Revision(), want.Chain(), want.Digest())
		}
	}
	return allIDs(vs.t, vs.complete())
}

// complete returns the log of a server that has every record, because it never installed a
// snapshot.
func (vs *voters) complete() *Log {
	vs.t.Helper()
	for _, l := range vs.running() {
		if l.First() == 1 && len(l.History().Lost()) == 0 {
			return l
		}
	}
	vs.t.Fatal("no server has every record")
	return nil
}

// appendSurely appends an event, and tries again until it is certain to be in the log. It
// returns the event's revision.
func appendSurely(ctx context.Context, l *Log, name, id string) (log.Revision, error) {
	for {
		results, err := l.Append(ctx, namespaceSet(name, id))
		switch {
		case err == nil && (results[0].Outcome == log.OutcomeApplied || results[0].Outcome == log.OutcomeRepeat):
			return results[0].Revision, nil
		case err == nil:
			return 0, fmt.Errorf("%s: %+v", id, results[0])
		case !errors.Is(err, log.ErrNotLeader) && !errors.Is(err, log.ErrUncertain):
			return 0, err
		}
	}
}

// Every server accepts appends, and all servers have the same log.
func TestThreeVoters(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 3, nil)
	var wait sync.WaitGroup
	for i, v := range vs.all {
		wait.Go(func() {
			for n := range 30 {
				id := fmt.Sprintf("%d-%d", i, n)
				results, err := v.log.Append(t.Context(), namespaceSet(fmt.Sprint("ns", i), id))
				if err != nil || results[0].Outcome != log.OutcomeApplied {
					t.Errorf("%s: %+v, %v", id, results, err)
					return
				}
				if view := v.log.View(); view.Revision() < results[0].Revision {
					t.Errorf("%s has revision %d, but the view of the server that appended it is at %d", id, results[0].Revision, view.Revision())
				}
			}
		})
	}
	wait.Wait()
	if ids := vs.checkSame(); len(ids) != 90 {
		t.Errorf("%d events, want 90", len(ids))
	}
	var members []Member
	for _, v := range vs.all {
		members = append(members, Member{ID: v.id(), Address: v.address(), Voter: true})
	}
	if got := vs.all[2].log.Members(); !slices.Equal(got, members) {
		t.Errorf("members %v, want %v", got, members)
	}
}
