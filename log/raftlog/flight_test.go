package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/log"
)

// An entry is removed only once, and is recognized by its memory.
func TestFlight(t *testing.T) {
	var f inflight
	entryOf := func(data string) *entry {
		e := &entry{data: []byte(data), durable: make(chan struct{})}
		f.add(e)
		return e
	}
	first, second := entryOf("same"), entryOf("same")
	if got := f.takeByData([]byte("same")); got != nil {
		t.Error("bytes from the disk were recognized as a proposed entry")
	}
	if got := f.takeByData(second.data); got != second {
		t.Errorf("landed %p, want %p", got, second)
	}
	<-second.durable
	if f.remove(second) || f.takeByData(second.data) != nil {
		t.Error("an entry was removed twice")
	}
	select {
	case <-first.durable:
		t.Error("the next entry may start, although nobody has removed this one")
	default:
	}
	if !f.remove(first) || f.takeByData(first.data) != nil {
		t.Error("a lost entry was removed again")
	}
	<-first.durable
	if f.takeByData(nil) != nil || len(f.entries) != 0 {
		t.Error("there are entries left")
	}
}

// proposeOne proposes one event.
func proposeOne(t *testing.T, l *Log, id string) log.Pending {
	t.Helper()
	p, err := l.Propose(t.Context(), namespaceSet("a", id))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// until waits for a condition that another goroutine fulfils.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); runtime.Gosched() {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within a minute", what)
		}
	}
}

// holdApplied lets the machine apply entries, but not publish them, because it holds the
// lock of the feed.
func holdApplied(l *Log) (release func()) {
	l.feed.mu.Lock()
	return sync.OnceFunc(l.feed.mu.Unlock)
}

// While one entry is applied, the next one is made durable, and a third one collects
// requests. A client gets its answer only when its entry is durable, applied and readable.
func TestTheNextEntryIsSyncedMeanwhile(t *testing.T) {
	l := open(t, testConfig(t.TempDir()))
	fill(t, l, "before", 1)
	last := func() uint64 {
		n, err := l.files.entries.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	before := last()
	release := holdApplied(l)
	defer release()
	var all []log.Pending
	for i := range 5 {
		all = append(all, proposeOne(t, l, fmt.Sprint(i)))
		if i < 2 {
			until(t, "an entry is durable", func() bool { return last() == before+uint64(i)+1 })
		}
	}
	// The machine still has the first entry, so Raft keeps the second one, and the proposer
	// waits.
	if waiting, _ := l.queue.state(); waiting != 3 {
		t.Errorf("%d requests are waiting, want 3", waiting)
	}
	for i, p := range all {
		if p.Ready() {
			t.Errorf("event %d was answered before it could be read", i)
		}
	}
	if at := last(); at != before+2 {
		t.Errorf("Raft's last entry is %d, want %d", at, before+2)
	}
	release()
	for i, p := range all {
		results, err := p.Wait(t.Context())
		if err != nil || results[0].Outcome != log.OutcomeApplied || results[0].Revision != log.Revision(i)+2 {
			t.Errorf("event %d: %+v, %v", i, results, err)
		}
	}
	if at := last(); at != before+3 {
		t.Errorf("Raft's last entry is %d, want %d: the three requests must share one entry", at, before+3)
	}
}

// If the disk fails while it writes the second entry, the first one still gets its answer,
// because it is durable and applied. The second one and all later ones get the error.
func TestDiskFailsUnderTheNextEntry(t *testing.T) {
	dir := t.TempDir()
	l := open(t, testConfig(dir))
	release := holdApplied(l)
	defer release()
	first := proposeOne(t, l, "first")
	until(t, "the first entry is being applied", func() bool {
		l.flight.mu.Lock()
		defer l.flight.mu.Unlock()
		return len(l.flight.entries) == 0
	})
	until(t, "the machine has passed its check of the log's end", func() bool {
		last, _ := l.history.Last()
		return last == 1
	})
	if err := l.files.entries.Close(); err != nil {
		t.Fatal(err)
	}
	second := proposeOne(t, l, "second")
	until(t, "the log has stopped", func() bool { return l.Err() != nil })
	if _, err := l.Append(t.Context(), namespaceSet("a", "third")); !errors.Is(err, l.Err()) {
		t.Errorf("after the log's end: %v, want %v", err, l.Err())
	}
	if first.Ready() {
		t.Error("the first entry was answered before it could be read")
	}
	release()
	if results, err := first.Wait(t.Context()); err != nil || results[0].Revision != 1 {
		t.Errorf("the first entry is durable and applied, but its answer is %+v, %v", results, err)
	}
	if _, err := second.Wait(t.Context()); !errors.Is(err, l.Err()) {
		t.Errorf("the second entry is not durable: %v, want %v", err, l.Err())
	}
	if err := l.Close(context.Background()); err != nil {
		t.Logf("Close: %v", err)
	}
	l = open(t, testConfig(dir))
	if ids := allIDs(t, l); len(ids) != 1 || ids["first"] != 1 {
		t.Errorf("after a restart the log has %v", ids)
	}
}

// Several clients have several groups in progress, repeat some of them and give up others.
// Each client must find its own events once, in its own order and with the revisions from
// the answers, and must be able to read what it wrote. Another state that applies the same
// records one by one must be equal.
func TestManyEntriesUnderWay(t *testing.T) {
	const clients, each, window = 12, 120, 7
	c := testConfig(t.TempDir())
	c.Linger = -1 // so that there are many small entries
	l := open(t, c)
	told := make([]map[string]log.Revision, clients)
	var wait sync.WaitGroup
	for client := range clients {
		told[client] = map[string]log.Revision{}
		random := rand.New(rand.NewPCG(uint64(client), 1))
		wait.Go(func() {
			if err := proposeMany(t.Context(), l, client, each, window, random, told[client]); err != nil {
				t.Errorf("client %d: %v", client, err)
			}
		})
	}
	wait.Wait()
	ids := allIDs(t, l)
	for client, revisions := range told {
		for id, revision := range revisions {
			if ids[id] != revision {
				t.Errorf("client %d was told that %s is at revision %d, it is at %d", client, id, revision, ids[id])
			}
		}
		for i := 1; i < each; i++ {
			before, after := ids[fmt.Sprintf("c%d-%d", client, i-1)], ids[fmt.Sprintf("c%d-%d", client, i)]
			if before >= after {
				t.Errorf("client %d: event %d is at revision %d, event %d at %d", client, i-1, before, i, after)
			}
		}
	}
	if err := l.Verify(t.Context(), 1); err != nil {
		t.Error(err)
	}
	sameAsReplay(t, l)
}

type sent struct {
	id      string
	pending log.Pending
	again   bool // the same event was proposed before
}

// proposeMany proposes events to one stream and records the revisions from the answers.
func proposeMany(ctx context.Context, l *Log, client, each, window int, random *rand.Rand, told map[string]log.Revision) error {
	name := fmt.Sprintf("ns%d", client)
	var under []sent
	last := log.Revision(0)
	settle := func() error {
		s := under[0]
		under = under[1:]
		results, err := s.pending.Wait(ctx)
		if err != nil {
			return err
		}
		r := results[0]
		switch {
		case s.again && (r.Outcome != log.OutcomeRepeat || r.Revision != told[s.id]):
			return fmt.Errorf("%s again: %+v, the first is at %d", s.id, r, told[s.id])
		case !s.again && (r.Outcome != log.OutcomeApplied || r.Revision <= last):
			return fmt.Errorf("%s: %+v after revision %d", s.id, r, last)
		case !s.again:
			told[s.id], last = r.Revision, r.Revision
		}
		view := l.View()
		if ns, ok := view.Namespace(name); view.Revision() < r.Revision || !ok || ns.Revision < r.Revision {
			return fmt.Errorf("%s was answered with revision %d, then the view is %d and has %+v", s.id, r.Revision, view.Revision(), ns)
		}
		return nil
	}
	propose := func(id string, again bool) error {
		p, err := l.Propose(ctx, namespaceSet(name, id))
		under = append(under, sent{id, p, again})
		return err
	}
	for i := range each {
		id := fmt.Sprintf("c%d-%d", client, i)
		err := propose(id, false)
		if err == nil && random.IntN(5) == 0 {
			err = propose(id, true)
		}
		if err == nil && random.IntN(5) == 0 {
			err = appendAndGiveUp(ctx, l, fmt.Sprintf("given-up-%d-%d", client, i), random, told)
		}
		for err == nil && len(under) > window {
			err = settle()
		}
		if err != nil {
			return err
		}
	}
	for len(under) > 0 {
		if err := settle(); err != nil {
			return err
		}
	}
	return nil
}

// appendAndGiveUp appends an event with a context that ends at a random time. If it still
// gets an answer, that must be the right one.
func appendAndGiveUp(ctx context.Context, l *Log, id string, random *rand.Rand, told map[string]log.Revision) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(random.IntN(2000))*time.Microsecond)
	defer cancel()
	results, err := l.Append(ctx, namespaceSet("given-up", id))
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	if err == nil {
		told[id] = results[0].Revision
	}
	return err
}
