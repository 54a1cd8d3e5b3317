package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/anishathalye/porcupine"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testlinear"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// racer is a client that appends to the same streams as others, on any node. Each time it expects the last
// revision that it knows. It repeats a call until it has an answer.
type racer struct {
	id      int
	rnd     *rand.Rand
	known   map[string]log.Revision
	history []porcupine.Operation
}

const (
	sharedStreams = 4
	// answerTime is how long a racer waits for an answer before it tries another node.
	answerTime = 2 * time.Second
	// raceRest is the pause between two calls. It keeps the history short enough for the check.
	raceRest = 10 * time.Millisecond
)

func (r *racer) run(ctx context.Context, t *testing.T, nodes []*testcluster.Machine, began time.Time) {
	for n := 0; ctx.Err() == nil; n++ {
		// The memory for the check grows with the square of a stream's length, so each minute has its own.
		stream := fmt.Sprintf("shared/%d-%d", time.Since(began)/time.Minute, r.rnd.IntN(sharedStreams))
		w := testlinear.Write{Stream: stream, Expected: r.known[stream]}
		called := time.Since(began)
		out, ok := r.write(context.WithoutCancel(ctx), t, nodes, w, fmt.Sprintf("race-%d-%d", r.id, n))
		if !ok {
			return
		}
		r.known[stream] = out.Revision
		r.history = append(r.history, testlinear.Operation(r.id, w, called, out, time.Since(began)))
		timing.Sleep(ctx, raceRest+*pace)
	}
}

func (r *racer) write(ctx context.Context, t *testing.T, nodes []*testcluster.Machine, w testlinear.Write, id string) (out testlinear.Wrote, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, patience+5*(longestFault()-shortFault))
	defer cancel()
	for {
		req := noteIn(w.Stream, 0)
		expected := uint64(w.Expected)
		req.Events[0].RequestId, req.Events[0].ExpectedRevision = id, &expected
		soon, stop := context.WithTimeout(ctx, answerTime)
		a, err := nodes[r.rnd.IntN(len(nodes))].Client.Log.Append(soon, connect.NewRequest(req))
		stop()
		switch {
		case ctx.Err() != nil:
			t.Errorf("append %s has no answer: %v", id, err)
			return out, false
		case err != nil:
			timing.Sleep(ctx, raceRest)
			continue
		}
		x := a.Msg.Results[0]
		out.Revision = log.Revision(x.Revision)
		switch x.Outcome {
		case varvev1.Outcome_OUTCOME_APPLIED, varvev1.Outcome_OUTCOME_REPEAT:
			out.Applied = true
		case varvev1.Outcome_OUTCOME_CONFLICT:
		default:
			t.Errorf("append %s: %v", id, x)
			return out, false
		}
		return out, true
	}
}

// oneLog checks that the answers to all racers fit to a single log.
func oneLog(t *testing.T, racers []*racer) {
	t.Helper()
	var history []porcupine.Operation
	for _, r := range racers {
		history = append(history, r.history...)
	}
	t.Logf("%d appends raced each other", len(history))
	if result := testlinear.Check(history); result != porcupine.Ok {
		t.Errorf("the answers do not fit one log: %s", result)
	}
}
