package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

func note(n int) *varvev1.AppendRequest { return noteIn("test/count", n) }

func noteIn(stream string, n int) *varvev1.AppendRequest {
	return &varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: fmt.Sprint(n)}}}}}
}

// The rules for appends must be the same on a node that does not vote.
func TestAppendAtAWorker(t *testing.T) {
	t.Parallel()
	w := found(t)
	worker := w.join("n2")
	c, err := api.New(worker.Socket())
	w.Must(err)
	defer c.Close()
	for n := range 10 {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		r, err := c.Log.Append(ctx, connect.NewRequest(note(n)))
		cancel()
		if err != nil || r.Msg.Results[0].Outcome != varvev1.Outcome_OUTCOME_APPLIED {
			t.Fatalf("append %d: %v, %v", n, r, err)
		}
	}
	w.equal()
}

// For a client that always appends, only one append may take longer when the leader dies. All events must be
// in the log once and in order.
func TestAppendThroughTheLeadersDeath(t *testing.T) {
	t.Parallel()
	w := found(t)
	for i := range 3 {
		w.join(fmt.Sprintf("n%d", i+2))
	}
	leader := w.node(w.voters(3).Leader)
	c, err := api.New(w.nodes[3].Socket())
	w.Must(err)
	defer c.Close()
	const before, after = 200, 200
	longest := time.Duration(0)
	for n := range before + after {
		if n == before {
			leader.Agent.Kill()
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		began := time.Now()
		r, err := c.Log.Append(ctx, connect.NewRequest(note(n)))
		cancel()
		if err != nil || r.Msg.Results[0].Revision == 0 {
			t.Fatalf("append %d: %v, %v", n, r, err)
		}
		longest = max(longest, time.Since(began))
	}
	t.Logf("the longest append took %s", longest)
	w.equal()
	stream, err := w.living()[0].Client.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"note/test/count"}}}))
	w.Must(err)
	defer stream.Close()
	n := 0
	for ; stream.Receive(); n++ {
		if got := stream.Msg().Event.GetNote().GetJson(); got != fmt.Sprint(n) {
			t.Fatalf("event %d is number %s", n, got)
		}
	}
	if err := stream.Err(); err != nil || n != before+after {
		t.Errorf("%d events, want %d: %v", n, before+after, err)
	}
}

// A node that was cut off lacks what the others have committed meanwhile. It must not answer a linearizable read
// before it has that.
func TestLinearizableReads(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	w.join("n3")
	s := w.voters(3)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.node(name)
		if name != s.Leader {
			w.Must(m.Lose(testcluster.In))
		}
		w.apply(w.node(s.Leader), "before-"+name)
		if name != s.Leader {
			if _, err := m.Varve(t.Context(), "policy", "list", "--linearizable"); err == nil || !strings.Contains(err.Error(), "the leader does not answer") {
				t.Errorf("%s answers while it is cut off: %v", name, err)
			}
			w.Must(m.LoseNone())
		}
		var out string
		w.Eventually("an answer of "+name, func(ctx context.Context) (err error) {
			out, err = m.Varve(ctx, "policy", "list", "--linearizable")
			return err
		})
		if !strings.Contains(out, "before-"+name) {
			t.Errorf("%s lacks a policy that was applied before:\n%s", name, out)
		}
	}
}
