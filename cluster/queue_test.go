package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// What an unreliable log does with an append.
const (
	answers  = iota
	refuses  // there is no leader: nothing is recorded
	hangs    // nothing is recorded, and no answer comes
	forgets  // it is recorded, and no answer comes
	dawdling // it is recorded after the caller has given up
	repeats  // its first answer gets lost on the way, so it is sent again
	slow     // it answers after a second
	stamps   // it hangs in the middle of changing the event
)

// unreliable is a log with a real state that fails in these ways.
type unreliable struct {
	mu      sync.Mutex
	state   *fsm.State
	view    fsm.View
	mood    int
	created []string // endpoints, in the order in which the log applied their events
}

func newUnreliable(t *testing.T) *unreliable {
	l := &unreliable{state: fsm.New("test")}
	l.apply(t, eventpb.Role_ROLE_NODE, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n1"}}})
	l.apply(t, eventpb.Role_ROLE_NODE, endpointEvent("seed", 1, "web"))
	return l
}

func (l *unreliable) apply(t *testing.T, role eventpb.Role, e *eventpb.Event) {
	t.Helper()
	e.Actor, e.Origin = &eventpb.Actor{Role: role}, &eventpb.Origin{Cluster: "test", Node: "n1"}
	e.Stream, _ = log.StreamOf(e)
	if r := l.commit(e); r.Outcome != log.OutcomeApplied {
		t.Fatalf("%v: %s", e, r.Reason)
	}
}

func (l *unreliable) commit(e *eventpb.Event) log.Result {
	b, err := log.Marshal(e)
	if err != nil {
		return log.Result{Outcome: log.OutcomeRejected, Reason: err.Error()}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, r, err := l.state.Apply(b)
	if err != nil {
		panic(err)
	}
	l.view = l.state.View()
	if r.Outcome == log.OutcomeApplied {
		switch p := e.Payload.(type) {
		case *eventpb.Event_EndpointCreated:
			l.created = append(l.created, fmt.Sprint("+", p.EndpointCreated.Ref.Name, p.EndpointCreated.Incarnation))
		case *eventpb.Event_EndpointDeleted:
			l.created = append(l.created, fmt.Sprint("-", p.EndpointDeleted.Ref.Name, p.EndpointDeleted.Incarnation))
		}
	}
	return r
}

func (l *unreliable) View() fsm.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view
}

func (l *unreliable) setMood(mood int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mood = mood
}

func (l *unreliable) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	l.mu.Lock()
	mood := l.mood
	l.mu.Unlock()
	switch mood {
	case refuses:
		return nil, log.ErrNotLeader
	case hangs:
		<-ctx.Done()
		return nil, ctx.Err()
	case stamps:
		payload := events[0].Payload
		events[0].Payload = nil
		<-ctx.Done()
		events[0].Payload = payload
		return nil, ctx.Err()
	case forgets:
		l.commit(events[0])
		<-ctx.Done()
		return nil, ctx.Err()
	case dawdling:
		<-ctx.Done()
		l.commit(events[0])
		return nil, ctx.Err()
	case repeats:
		l.commit(events[0])
	case slow:
		if !timing.Sleep(ctx, time.Second) {
			return nil, ctx.Err()
		}
	}
	return []log.Result{l.commit(events[0])}, nil
}

func endpointEvent(name string, incarnation uint64, app string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: incarnation, Node: "n1",
		Labels: map[string]string{"app": app}, Mac: []byte{2, 0, 0, 0, byte(len(name)), byte(incarnation)},
	}}}
}

func deletedEvent(name string, incarnation uint64) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: incarnation,
	}}}
}

// process stands for one process of an agent.
type process struct {
	*cluster.Facts
	stop    context.CancelFunc
	ended   chan struct{}
	mu      sync.Mutex
	refused []string
}

func start(t *testing.T, l *unreliable, dir string) *process {
	t.Helper()
	f, err := cluster.OpenFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: "test", Node: "n1"}, dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p := &process{Facts: f, ended: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	go func() {
		defer close(p.ended)
		p.Ship(ctx, func(_ context.Context, e *eventpb.Event, reason error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.refused = append(p.refused, reason.Error())
		}, func(context.Context) {})
	}()
	return p
}

// kill ends the process at once. An event that it was sending may still be recorded.
func (p *process) kill(t *testing.T) {
	t.Helper()
	p.stop()
	<-p.ended
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
}

func (p *process) must(t *testing.T, e *eventpb.Event) log.Revision {
	t.Helper()
	rev, err := p.Append(t.Context(), "test", e)
	if err != nil {
		t.Fatal(err)
	}
	return rev
}

func names(v fsm.View) (out []string) {
	for e := range v.Endpoints() {
		out = append(out, e.Ref.Name)
	}
	return out
}

// The log writes the time and the session into an event while it sends it. So nobody else may read the event then.
func TestStateWhileAFactIsSent(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		p := start(t, l, dir)
		defer p.kill(t)
		l.setMood(stamps)
		p.must(t, endpointEvent("a", 1, "web"))
		synctest.Wait()
		l.apply(t, eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "other"}}})
		if got := names(p.State()); !slices.Equal(got, []string{"a", "seed"}) {
			t.Errorf("true on the node: %v", got)
		}
	})
}

// Whatever the log does, and whenever the process dies: the node acts on each fact at once, and the log gets
// each fact once and in order.
func TestFactsAreTrueWithoutALeader(t *testing.T) {
	for name, mood := range map[string]int{"refuses": refuses, "hangs": hangs, "forgets": forgets, "dawdles": dawdling, "repeats": repeats} {
		for _, kills := range []int{0, 1, 2, 3} { // after which of the two steps the process is killed, as bits
			t.Run(fmt.Sprint(name, kills), func(t *testing.T) {
				dir := t.TempDir()
				synctest.Test(t, func(t *testing.T) {
					l := newUnreliable(t)
					p := start(t, l, dir)
					p.must(t, endpointEvent("before", 1, "web"))
					l.setMood(mood)
					p.must(t, endpointEvent("a", 1, "web"))
					p.must(t, endpointEvent("b", 1, "web"))
					if kills&1 != 0 {
						p.kill(t)
						p = start(t, l, dir)
					}
					p.must(t, deletedEvent("a", 1))
					p.must(t, endpointEvent("a", 2, "web"))
					if got := names(p.State()); !slices.Equal(got, []string{"a", "b", "before", "seed"}) {
						t.Errorf("true on the node: %v", got)
					}
					if kills&2 != 0 {
						p.kill(t)
						p = start(t, l, dir)
					}
					l.setMood(answers)
					for {
						if n, _, _ := p.Waiting(); n == 0 {
							break
						}
						synctest.Wait()
						settle()
					}
					if want := []string{"+seed1", "+before1", "+a1", "+b1", "-a1", "+a2"}; !slices.Equal(l.created, want) {
						t.Errorf("the log has %v, want %v", l.created, want)
					}
					if v := p.State(); v.IsDraft() || len(p.refused) > 0 {
						t.Errorf("a draft: %t; refused: %v", v.IsDraft(), p.refused)
					}
					p.must(t, endpointEvent("after", 1, "new"))
					p.kill(t)
				})
			})
		}
	}
}

// settle lets the test's time pass until no call waits for an answer.
func settle() {
	<-time.After(2 * cluster.FactTimeout)
	synctest.Wait()
}

func TestFactThatNeedsTheLogWaits(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		p := start(t, l, dir)
		defer func() { p.kill(t) }()
		synctest.Wait() // wait until Ship runs; before that, a fact that needs the log would be refused
		l.setMood(refuses)
		_, err := p.Append(t.Context(), "test", endpointEvent("new", 1, "new"))
		if err == nil || !strings.Contains(err.Error(), "an identity for new labels") || !strings.Contains(err.Error(), "not the leader") {
			t.Errorf("error %v", err)
		}
		// One waiting fact does not delay others.
		waits := make(chan error)
		go func() {
			_, err := p.Append(t.Context(), "test", endpointEvent("new", 2, "new"))
			waits <- err
		}()
		synctest.Wait()
		if rev := p.must(t, endpointEvent("a", 1, "web")); rev != 0 {
			t.Errorf("revision %d of a fact that waits", rev)
		}
		l.setMood(answers)
		if err := <-waits; err != nil {
			t.Error(err)
		}
	})
}

// When the agent stops, waiting callers must get an error, because they use parts that the agent then closes.
func TestNobodyWaitsForAnAgentThatStops(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		p := start(t, l, dir)
		synctest.Wait()
		l.setMood(refuses)
		waits := make(chan error)
		go func() {
			_, err := p.Append(t.Context(), "test", endpointEvent("new", 1, "new"))
			waits <- err
		}()
		time.Sleep(time.Second)
		stops := time.Now()
		p.stop()
		if err := <-waits; err == nil || time.Since(stops) >= time.Second {
			t.Errorf("%s after the end: %v", time.Since(stops), err)
		}
		p.kill(t)
	})
}

// If the log refuses a fact later, it is undone and reported.
func TestRefusedFactIsUndone(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		p := start(t, l, dir)
		defer func() { p.kill(t) }()
		l.setMood(hangs)
		p.must(t, endpointEvent("a", 1, "web"))
		taken := endpointEvent("b", 1, "web")
		taken.GetEndpointCreated().Addresses = [][]byte{{10, 0, 0, 9}}
		p.must(t, taken)
		other := endpointEvent("c", 1, "web")
		other.GetEndpointCreated().Addresses = [][]byte{{10, 0, 0, 9}}
		l.apply(t, eventpb.Role_ROLE_NODE, other)
		l.setMood(answers)
		settle()
		if got := names(p.State()); !slices.Equal(got, []string{"a", "c", "seed"}) || p.State().IsDraft() {
			t.Errorf("true on the node: %v", got)
		}
		if len(p.refused) != 1 || !strings.Contains(p.refused[0], "address 10.0.0.9 already belongs to endpoint default/c") {
			t.Errorf("refused: %v", p.refused)
		}
		if _, err := p.Append(t.Context(), "test", taken); err == nil {
			t.Error("the same is taken again")
		}
	})
}

// A machine that has just joined appends its key before Ship runs.
func TestNewKeyWhileTheLogIsSlow(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		l.setMood(slow)
		f, err := cluster.OpenFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: "test", Node: "n1"}, dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		joined := &eventpb.NodeJoined{Name: "n1", Key: make([]byte, 32)}
		if _, err := f.Append(t.Context(), "test", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}); err != nil {
			t.Error(err)
		}
	})
}

// Else the log would take the next fact for a repeat of one that the last process was sending.
func TestNumbersRiseAfterALostJournal(t *testing.T) {
	dir, empty := t.TempDir(), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newUnreliable(t)
		first, next := endpointEvent("a", 1, "web"), endpointEvent("b", 1, "web")
		p := start(t, l, dir)
		p.must(t, first)
		p.kill(t)
		p = start(t, l, empty)
		defer p.kill(t)
		p.must(t, next)
		if next.JournalSeq>>32 <= first.JournalSeq>>32 {
			t.Errorf("number %#x follows %#x", next.JournalSeq, first.JournalSeq)
		}
	})
}
