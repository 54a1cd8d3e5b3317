package api_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log/eventpb"
)

func (f *farm) read() error {
	_, err := f.client.Policies.List(f.Context(), connect.NewRequest(&varvev1.ListPoliciesRequest{}))
	return err
}

func (f *farm) write() error {
	_, err := f.client.Policies.Apply(f.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{}))
	return err
}

func (f *farm) removeNode() error {
	_, err := f.client.Cluster.RemoveNode(f.Context(), connect.NewRequest(&varvev1.RemoveNodeRequest{}))
	return err
}

// wantFailure checks that an error names these nodes, and says whether the change may be recorded.
func (f *farm) wantFailure(err error, mayBeRecorded bool, nodes ...*farmNode) {
	f.Helper()
	failure, ok := errors.AsType[*api.ServersError](err)
	isUnavailable := ok && connect.CodeOf(err) == connect.CodeUnavailable
	if !isUnavailable || failure.MayBeRecorded != mayBeRecorded || len(failure.Causes) != len(nodes) {
		f.Fatalf("got %v, want %d causes, and MayBeRecorded %v", err, len(nodes), mayBeRecorded)
	}
	for i, n := range nodes {
		if !strings.HasPrefix(failure.Causes[i].Error(), n.address+": ") {
			f.Errorf("cause %d: %v, want one of %s", i, failure.Causes[i], n.address)
		}
	}
	if mayBeRecorded && errors.As(err, new(*api.DialError)) {
		f.Errorf("%v: a DialError says that nothing was sent", err)
	}
}

// writers returns the calls that have side effects.
func writers(t *testing.T) []clientMethod {
	t.Helper()
	return slices.DeleteFunc(clientMethods(t), func(m clientMethod) bool {
		options, _ := m.Options().(*descriptorpb.MethodOptions)
		return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
	})
}

func TestEveryWriteIsClassified(t *testing.T) {
	for _, m := range writers(t) {
		if !api.IsClassified(m.procedure()) {
			t.Errorf("%s: give its request a field request_id, or add it to callKinds", m.procedure())
		}
	}
}

// changeOf returns a request that changes something.
func changeOf(t *testing.T, m clientMethod) proto.Message {
	t.Helper()
	switch m.procedure() {
	case varvev1connect.LogServiceAppendProcedure:
		return &varvev1.AppendRequest{Events: []*eventpb.Event{{}}}
	case varvev1connect.EndpointServiceConfigureProcedure:
		return &varvev1.ConfigureEndpointRequest{PolicyAuditMode: new(true)}
	}
	input, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
	must(t, err)
	return input.New().Interface()
}

// The first node takes each write, and dies. The second must get it only with the same request id.
func TestALostAnswerNeverDoublesAWrite(t *testing.T) {
	ofOneNode := []string{
		varvev1connect.ClusterServiceHandOverProcedure, varvev1connect.LogServiceBackupKeysProcedure,
		varvev1connect.LogServiceConfirmBackupProcedure, varvev1connect.EndpointServiceAddProcedure,
		varvev1connect.EndpointServiceCollectProcedure, varvev1connect.EndpointServiceDeleteProcedure,
		varvev1connect.LogServiceRecordBackupProcedure,
	}
	for _, m := range writers(t) {
		if m.IsStreamingServer() {
			continue // TestAnAppenderGoesOn has it
		}
		t.Run(string(m.FullName()), func(t *testing.T) {
			f := newFarm(t, 3)
			f.nodes[0].dieBeforeAnswer()
			request := changeOf(t, m)
			err := m.send(t.Context(), f.client, request)
			if !proto.Equal(request, changeOf(t, m)) {
				t.Errorf("the caller's request has become %v", request)
			}
			switch {
			case slices.Contains(ofOneNode, m.procedure()):
				f.wantCalls(0, 0, 0)
				if connect.CodeOf(err) != connect.CodeInvalidArgument {
					t.Errorf("got %v, want a refusal", err)
				}
			case m.IsStreamingClient():
				f.wantCalls(1, 0, 0)
				f.wantFailure(err, true, f.nodes[0])
			case m.Input().Fields().ByName("request_id") != nil || m.procedure() == varvev1connect.LogServiceAppendProcedure:
				must(t, err)
				f.wantCalls(1, 1, 0)
				first, second := f.nodes[0].calls()[0], f.nodes[1].calls()[0]
				if !bytes.Equal(first, second) || !bytes.Contains(first, []byte(socket.GeneratedID)) {
					t.Errorf("the nodes have got %q and %q, want one request with an id", first, second)
				}
			default:
				f.wantCalls(1, 0, 0)
				f.wantFailure(err, true, f.nodes[0])
			}
		})
	}
}

func TestRequestIDs(t *testing.T) {
	f := newFarm(t, 3)
	request := connect.NewRequest(&varvev1.DeletePolicyRequest{})
	for _, id := range []string{"", "", "mine"} {
		request.Msg.RequestId = id
		_, err := f.client.Policies.Delete(t.Context(), request)
		must(t, err)
	}
	got := f.nodes[0].calls()
	if bytes.Equal(got[0], got[1]) || !bytes.HasSuffix(got[2], []byte("\x04mine")) {
		t.Errorf("got %q, want two ids and the caller's", got)
	}

	single := newFarm(t, 1)
	must(t, single.write())
	if got := single.nodes[0].calls()[0]; len(got) > 0 || single.nodes[0].probes > 0 {
		t.Errorf("a single server has got %q and %d probes", got, single.nodes[0].probes)
	}
}

func TestARepeatedAppendHasItsFirstOutcome(t *testing.T) {
	f := newFarm(t, 3)
	f.nodes[0].dieBeforeAnswer()
	repeat := &varvev1.AppendResult{Outcome: varvev1.Outcome_OUTCOME_REPEAT}
	f.nodes[1].on(func(_ context.Context, send func(proto.Message) error) error {
		return send(&varvev1.AppendResponse{Results: []*varvev1.AppendResult{repeat, repeat}})
	})
	resp, err := f.client.Log.Append(t.Context(),
		connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{}, {RequestId: "mine"}}}))
	must(t, err)
	if r := resp.Msg.Results; r[0].Outcome != varvev1.Outcome_OUTCOME_APPLIED || r[1].Outcome != varvev1.Outcome_OUTCOME_REPEAT {
		t.Errorf("got %v", r)
	}
}

// A write without an id gets past each server that is broken before the call, and later calls stay with the next.
func TestABrokenServerIsSkipped(t *testing.T) {
	for name, breakIt := range map[string]func(*farmNode){
		"refused":    (*farmNode).kill,
		"silent":     func(n *farmNode) { n.frozen.Store(true) },
		"leaderless": func(n *farmNode) { n.leaderless.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFarm(t, 2, api.WithShortTimes(300*time.Millisecond))
			breakIt(f.nodes[0])
			must(t, f.removeNode())
			f.nodes[0].leaderless.Store(false)
			must(t, f.read())
			f.wantCalls(0, 2, 0)
			f.wantReports("b not a")
		})
	}
}

func TestAServerThatHangsInACallIsLeft(t *testing.T) {
	t.Parallel()
	f := newFarm(t, 3)
	f.nodes[0].on(func(context.Context, func(proto.Message) error) error {
		f.nodes[0].frozen.Store(true)
		return nil
	})
	must(t, f.write())
	f.wantCalls(1, 1, 0)
	f.wantReports("a", "b not a")
}

func TestAWriteWithoutAnIDChecksItsConnection(t *testing.T) {
	f := newFarm(t, 2, api.WithShortTimes(300*time.Millisecond))
	must(t, f.read())
	used := slices.IndexFunc(f.nodes, func(n *farmNode) bool { return len(n.calls()) > 0 })
	f.nodes[used].frozen.Store(true)
	must(t, f.removeNode())
	f.wantCalls(1, 1, 0)
}

func TestOnlyAnUnchangedClusterGetsAWriteWithoutAnIDAgain(t *testing.T) {
	f := newFarm(t, 3)
	unchanged := connect.NewError(connect.CodeUnavailable, errors.New("nothing was changed"))
	unchanged.Meta().Set(socket.UnchangedHeader, "true")
	f.nodes[0].failWith(unchanged)
	f.nodes[1].failWith(connect.NewError(connect.CodeUnavailable, errors.New("the leader has changed")))
	f.wantFailure(f.removeNode(), true, f.nodes[0], f.nodes[1])
	f.wantCalls(1, 1, 0)
}

func TestAnAnswerIsFinal(t *testing.T) {
	for _, code := range []connect.Code{
		connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeInvalidArgument, connect.CodeAborted, connect.CodeInternal,
	} {
		f := newFarm(t, 3)
		f.nodes[0].failWith(connect.NewError(code, errors.New("no")))
		if err := f.write(); connect.CodeOf(err) != code {
			t.Errorf("got %v, want %v", err, code)
		}
		f.wantCalls(1, 0, 0)
	}
}

func TestEachFailedServerIsNamed(t *testing.T) {
	f := newFarm(t, 3)
	f.nodes[1].kill()
	f.nodes[2].leaderless.Store(true)
	f.nodes[0].dieBeforeAnswer()
	f.wantFailure(f.write(), true, f.nodes...)
	f.wantFailure(f.write(), false, f.nodes[1], f.nodes[2], f.nodes[0])
}

func TestWithoutALeaderOnlyAClientThatHasNotWrittenReads(t *testing.T) {
	f := newFarm(t, 2)
	f.nodes[0].kill()
	f.nodes[1].leaderless.Store(true)
	must(t, f.read())
	f.wantReports("b not a not b")

	f = newFarm(t, 2)
	must(t, f.write())
	f.nodes[0].kill()
	f.nodes[1].leaderless.Store(true)
	f.wantFailure(f.read(), false, f.nodes[0], f.nodes[1])
	f.wantCalls(1, 0, 0)
}

func TestAWorkerIsLeftForAVoter(t *testing.T) {
	f := newFarm(t, 2)
	refusal := connect.NewError(connect.CodeFailedPrecondition, errors.New("ask a voter"))
	detail, err := connect.NewErrorDetail(&varvev1.AskVoters{Addresses: []string{f.nodes[2].address}})
	must(t, err)
	refusal.AddDetail(detail)
	f.nodes[0].failWith(refusal)
	f.nodes[1].failWith(refusal)

	upload := f.client.Snapshots.Restore(t.Context())
	part := &varvev1.RestoreSnapshotRequest{}
	for _, data := range []string{"first", "second"} {
		part.Data = []byte(data)
		must(t, upload.Send(part))
	}
	_, err = upload.CloseAndReceive()
	must(t, err)
	must(t, f.read())
	f.wantCalls(1, 1, 2)
	if got := string(f.nodes[2].calls()[0]); got != "\n\x05first\n\x06second" {
		t.Errorf("the voter has got %q", got)
	}
}

func TestAStreamGoesOnOnlyBeforeItsFirstMessage(t *testing.T) {
	f := newFarm(t, 3)
	f.nodes[0].dieBeforeAnswer()
	f.nodes[1].on(func(ctx context.Context, send func(proto.Message) error) error {
		err := send(&varvev1.Record{Revision: 1})
		<-ctx.Done()
		return err
	})
	stream, err := f.client.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{}))
	must(t, err)
	defer func() { _ = stream.Close() }()
	if !stream.Receive() || stream.Msg().Revision != 1 {
		t.Fatalf("got %v, %v", stream.Msg(), stream.Err())
	}
	f.nodes[1].kill()
	if stream.Receive() {
		t.Errorf("got %v after the end", stream.Msg())
	}
	f.wantFailure(stream.Err(), false, f.nodes[0], f.nodes[1])
	f.wantCalls(1, 1, 0)
}

func TestAStreamOfNewMessagesLeavesNoGap(t *testing.T) {
	f := newFarm(t, 3)
	f.nodes[0].dieBeforeAnswer()
	stream, err := f.client.Flows.Observe(t.Context(), connect.NewRequest(&varvev1.ObserveRequest{Follow: true}))
	must(t, err)
	defer func() { _ = stream.Close() }()
	stream.Receive()
	f.wantFailure(stream.Err(), false, f.nodes[0])
	f.wantCalls(1, 0, 0)
}

func TestAnAppenderGoesOn(t *testing.T) {
	f := newFarm(t, 3)
	f.nodes[0].dieBeforeAnswer()
	f.nodes[1].on(func(_ context.Context, send func(proto.Message) error) error {
		return send(&varvev1.AppendStreamResponse{Answers: []*varvev1.AppendAnswer{{Head: 7}}})
	})
	appender := f.client.NewAppender(t.Context())
	pending, err := appender.BeginNumbered(t.Context(), 3, 1, &eventpb.Event{})
	must(t, err)
	must(t, appender.Close(t.Context()))
	answer, err := pending.Wait(t.Context())
	if err != nil || answer.Head != 7 {
		t.Errorf("got %v, %v", answer, err)
	}
	f.wantCalls(1, 1, 0)
	if first, second := f.nodes[0].calls()[0], f.nodes[1].calls()[0]; len(first) == 0 || !bytes.Equal(first, second) {
		t.Errorf("the nodes have got %q and %q, want the same group", first, second)
	}
}

func TestAClientOfOneNodeStays(t *testing.T) {
	f := newFarm(t, 3, api.WithOneNode())
	f.nodes[0].dieBeforeAnswer()
	must(t, f.read())
	_, err := f.client.Log.BackupKeys(t.Context(), connect.NewRequest(&varvev1.BackupKeysRequest{}))
	must(t, err)
	f.nodes[1].kill()
	if f.read() == nil {
		t.Error("another node has answered")
	}
	f.wantCalls(1, 2, 0)
}

func TestTheProxyRepeatsOnlyReads(t *testing.T) {
	f := newFarm(t, 3)
	post := func(procedure string) *httptest.ResponseRecorder {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, procedure, strings.NewReader("\n\x01x"))
		r.Header.Set("Content-Type", "application/proto")
		w := httptest.NewRecorder()
		f.client.Proxy().ServeHTTP(w, r)
		return w
	}
	f.nodes[0].failWith(connect.NewError(connect.CodeUnavailable, errors.New(socket.Stopping)))
	if w := post(varvev1connect.PolicyServiceListProcedure); w.Code != http.StatusOK || string(f.nodes[1].calls()[0]) != "\n\x01x" {
		t.Errorf("a read: %d %s", w.Code, w.Body)
	}
	f.nodes[1].dieBeforeAnswer()
	w := post(varvev1connect.PolicyServiceApplyProcedure)
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "may have been recorded") {
		t.Errorf("a write: %d %s", w.Code, w.Body)
	}
	f.wantCalls(1, 2, 0)
}
