package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/varve-net/varve/internal/testkit/testlinear"
	"github.com/varve-net/varve/log"
)

// client writes to streams that it shares with others, through any server, and records the
// answers.
type client struct {
	vs      *voters
	id      int
	random  *rand.Rand
	known   map[string]log.Revision
	history []porcupine.Operation
	told    map[string]log.Revision // key: request id
}

func (c *client) run(ctx context.Context, began time.Time) error {
	for n := 0; ctx.Err() == nil; n++ {
		w := testlinear.Write{Stream: fmt.Sprint("ns", c.random.IntN(4)), Read: n%8 == 7}
		w.Expected = c.known[w.Stream]
		called := time.Since(began)
		out, err := c.try(w, fmt.Sprintf("%d-%d", c.id, n))
		if err != nil {
			return fmt.Errorf("client %d: %w", c.id, err)
		}
		c.known[w.Stream] = out.Revision
		c.history = append(c.history, testlinear.Operation(c.id, w, called, out, time.Since(began)))
	}
	return nil
}

// try repeats a write with the same request id until there is an answer.
func (c *client) try(w testlinear.Write, id string) (testlinear.Wrote, error) {
	ctx := c.vs.t.Context()
	for {
		if w.Read {
			leader, err := c.vs.findLeader(ctx)
			if err != nil {
				return testlinear.Wrote{}, err
			}
			if leader.Linearize(ctx) != nil {
				continue
			}
			at, _ := leader.View().Namespace(w.Stream)
			if at == nil {
				return testlinear.Wrote{}, nil
			}
			return testlinear.Wrote{Revision: at.Revision}, nil
		}
		running := c.vs.running()
		e := namespaceSet(w.Stream, id)
		expected := uint64(w.Expected)
		e.ExpectedRevision = &expected
		// A server that is cut off cannot apply what the others commit, so it answers only
		// later.
		patience, cancel := context.WithTimeout(ctx, time.Second)
		results, err := running[c.random.IntN(len(running))].Append(patience, e)
		cancel()
		switch {
		case errors.Is(err, log.ErrNotLeader), errors.Is(err, log.ErrUncertain), errors.Is(err, log.ErrClosed), errors.Is(err, context.DeadlineExceeded):
			continue
		case err != nil:
			return testlinear.Wrote{}, err
		}
		r := results[0]
		if r.Outcome == log.OutcomeConflict {
			return testlinear.Wrote{Revision: r.Revision}, nil
		}
		c.told[id] = r.Revision
		return testlinear.Wrote{Applied: true, Revision: r.Revision}, nil
	}
}

// faults are the faults that affect the servers, one after the other, while clients write.
var faults = map[string]func(vs *voters, random *rand.Rand){
	"the leader is cut off": func(vs *voters, _ *rand.Rand) {
		i := vs.index(vs.leader())
		vs.connect(i, false)
		vs.progress(20)
		vs.connect(i, true)
	},
	"a server is killed": func(vs *voters, random *rand.Rand) {
		i := random.IntN(len(vs.all))
		vs.kill(i)
		vs.progress(20)
		vs.start(i)
	},
	"a server restarts, and the others no longer have its entries": func(vs *voters, random *rand.Rand) {
		i := random.IntN(len(vs.all))
		vs.stop(i)
		vs.progress(20)
		for _, l := range vs.running() {
			if err := l.Snapshot(vs.t.Context()); err != nil {
				vs.t.Logf("no snapshot: %v", err)
			}
		}
		vs.progress(5)
		vs.start(i)
	},
	"the leadership is transferred": func(vs *voters, _ *rand.Rand) {
		if err := vs.leader().TransferLeadership(vs.t.Context()); err != nil {
			vs.t.Logf("no transfer: %v", err)
		}
	},
}

// progress waits until the log has this many more events.
func (vs *voters) progress(events log.Revision) {
	vs.t.Helper()
	leader := vs.leader()
	head, _ := leader.Head()
	for {
		err := leader.Wait(vs.t.Context(), head+events)
		if err == nil {
			return
		}
		if !errors.Is(err, log.ErrClosed) {
			vs.t.Fatal(err)
		}
		leader = vs.leader()
	}
}

func TestFaults(t *testing.T) {
	t.Parallel()
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprint(n, " voters"), func(t *testing.T) {
			vs := newVoters(t, n, func(_ int, c *Config) { c.NoTrailingLogs = true })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			began := time.Now()
			var clients []*client
			var wait sync.WaitGroup
			for id := range 6 {
				c := &client{vs: vs, id: id, random: rand.New(rand.NewPCG(uint64(id), 7)), known: map[string]log.Revision{}, told: map[string]log.Revision{}}
				clients = append(clients, c)
				wait.Go(func() {
					if err := c.run(ctx, began); err != nil {
						t.Error(err)
					}
				})
			}
			random := rand.New(rand.NewPCG(uint64(n), 8))
			for name, fault := range faults {
				t.Log(time.Since(began).Round(time.Millisecond), name)
				fault(vs, random)
				vs.progress(20)
			}
			cancel()
			wait.Wait()

			ids := vs.checkSame()
			var history []porcupine.Operation
			for _, c := range clients {
				history = append(history, c.history...)
				for id, revision := range c.told {
					if ids[id] != revision {
						t.Errorf("%s was acknowledged at revision %d and is at %d", id, revision, ids[id])
					}
				}
			}
			t.Logf("%d writes and reads, %d events", len(history), len(ids))
			if result := testlinear.Check(history); result != porcupine.Ok {
				t.Errorf("the answers do not match one log: %s", result)
			}
			sameAsReplay(t, vs.complete())
		})
	}
}
