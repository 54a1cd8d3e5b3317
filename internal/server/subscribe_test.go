package server

import (
	"context"
	"fmt"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func noteEvent(stream string, value int) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: fmt.Sprint(value)}}}
}

// appendOne returns the result of a request's first event.
func (k *kit) appendOne(t *testing.T, request *varvev1.AppendRequest) *varvev1.AppendResult {
	t.Helper()
	answer, err := k.Log.Append(t.Context(), connect.NewRequest(request))
	if err != nil {
		t.Fatal(err)
	}
	return answer.Msg.Results[0]
}

func (k *kit) notes(t *testing.T, stream string, n int) {
	t.Helper()
	for i := range n {
		k.appendOne(t, &varvev1.AppendRequest{Events: []*eventpb.Event{noteEvent(stream, i)}})
	}
}

// firstOf returns the first message of a subscription.
func (k *kit) firstOf(t *testing.T, request *varvev1.SubscribeRequest) (*varvev1.Record, error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := k.Log.Subscribe(ctx, connect.NewRequest(request))
	if err != nil {
		return nil, err
	}
	defer func() { cancel(); _ = stream.Close() }()
	stream.Receive()
	return stream.Msg(), stream.Err()
}

// The node still has the deleted records in memory.
func TestAChainValueIsCheckedAfterRetention(t *testing.T) {
	k := newKit(t)
	k.notes(t, "a", 100)
	if err := k.log.History().DropBefore(80); err != nil || k.log.First() < 10 {
		t.Fatal(k.log.First(), err)
	}
	oldest, right, wrong := uint64(k.log.First()-1), k.log.History().ChainBeforeFirst(), log.Hash{1}
	_, err := k.firstOf(t, &varvev1.SubscribeRequest{After: oldest - 1, AfterChain: wrong[:]})
	codeIs(t, err, connect.CodeOutOfRange)
	_, err = k.firstOf(t, &varvev1.SubscribeRequest{After: oldest, AfterChain: wrong[:]})
	codeIs(t, err, connect.CodeFailedPrecondition)
	if r, err := k.firstOf(t, &varvev1.SubscribeRequest{After: oldest, AfterChain: right[:]}); err != nil || r.Revision != oldest+1 {
		t.Errorf("with the right value: %v, %v", r, err)
	}
	if r, err := k.firstOf(t, &varvev1.SubscribeRequest{Marks: true}); err != nil || r.Mark == nil || r.Revision != oldest {
		t.Errorf("a subscription does not begin with a mark: %v, %v", r, err)
	}
}
