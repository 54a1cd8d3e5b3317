package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// firstAnswer returns the error of a stream before its first message, or nil.
func firstAnswer[T any](stream *connect.ServerStreamForClient[T], err error) error {
	if err != nil {
		return err
	}
	stream.Receive()
	return stream.Err()
}

// appendNotes appends notes one by one, as soon as there is a leader.
func (w *testCluster) appendNotes(m *testcluster.Machine, count int) {
	w.Helper()
	for n := range count {
		w.Eventually("an append at "+m.Name, func(ctx context.Context) error {
			_, err := m.Client.Log.Append(ctx, connect.NewRequest(noteIn("filler", n)))
			return err
		})
	}
}

// The voters are away in turn, for longer than Raft keeps entries. So each gets a snapshot, and later gives records.
func TestVotersThatWereAwayHaveTheWholeHistory(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Settings += "snapshot-threshold: 16\nraft-trailing-logs: 4\n"
	w.Start(w.machine("n1"))
	w.join("n2")
	w.join("n3")
	w.join("w1", "--voter=false")
	for _, away := range w.nodes[:3] {
		w.voters(3)
		away.Agent.Stop()
		w.appendNotes(w.living()[0], 200)
		w.Restart(away)
		w.equal()
		w.wholeHistory(away)
		said := away.Agent.Log()
		if !strings.Contains(said, "the history lacks records") {
			t.Errorf("%s has got no snapshot", away.Name)
		}
		for line := range strings.Lines(said) {
			if strings.Contains(line, "ERROR") && !strings.Contains(line, "component=raft") { // Raft reports each failed call
				t.Errorf("%s: %s", away.Name, line)
			}
		}
	}
	for _, m := range w.nodes {
		w.wholeHistory(m)
		if strings.Contains(m.Agent.Log(), `level=ERROR msg="failed to get log"`) {
			t.Errorf("%s has logged an error, because it had to send a snapshot", m.Name)
		}
	}
}

// A node that is only behind asks for a retry, whichever way a reader names a later revision.
func TestANodeThatIsBehindKnowsNoOtherLog(t *testing.T) {
	t.Parallel()
	w := found(t)
	leader, behind := w.nodes[0], w.join("w1", "--voter=false")
	w.equal()
	w.Must(behind.Plug(false))
	w.appendNotes(leader, 3)
	seen := w.records(leader, &varvev1.ReadRequest{Tail: 1})[0]
	head, err := leader.Client.Log.Head(t.Context(), connect.NewRequest(&varvev1.HeadRequest{}))
	w.Must(err)
	logs := behind.Client.Log
	read := func(req *varvev1.ReadRequest) func(context.Context) error {
		return func(ctx context.Context) error { return firstAnswer(logs.Read(ctx, connect.NewRequest(req))) }
	}
	calls := map[string]func(context.Context) error{
		"first": read(&varvev1.ReadRequest{First: seen.Revision}),
		"last":  read(&varvev1.ReadRequest{Last: seen.Revision}),
		"since": read(&varvev1.ReadRequest{Since: fmt.Sprint(seen.Revision)}),
		"export": func(ctx context.Context) error {
			return firstAnswer(logs.Export(ctx, connect.NewRequest(&varvev1.ReadRequest{First: seen.Revision})))
		},
		"subscribe": func(ctx context.Context) error {
			return firstAnswer(logs.Subscribe(ctx, connect.NewRequest(&varvev1.SubscribeRequest{
				After: seen.Revision, AfterChain: seen.Chain, Marks: true,
			})))
		},
		"witness": func(ctx context.Context) error {
			v, err := logs.Verify(ctx, connect.NewRequest(&varvev1.VerifyRequest{Witnesses: []string{head.Msg.Line}}))
			if err == nil && v.Msg.Testimonies[0].Verdict != varvev1.Testimony_SAME {
				err = errors.New(v.Msg.Testimonies[0].Message)
			}
			return err
		},
	}
	for name, call := range calls {
		if err := call(t.Context()); connect.CodeOf(err) != connect.CodeUnavailable {
			t.Errorf("%s: %v, want unavailable", name, err)
		}
	}
	w.Must(behind.Plug(true))
	for name, call := range calls {
		w.Eventually(name, call)
	}
}
