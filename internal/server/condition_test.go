package server

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Of two events that expect the same revision, only the first may be applied.
func TestAConditionHoldsOrIsRefused(t *testing.T) {
	stays := map[log.Kind]log.Revision{}
	for seed := range uint64(12) { // an event that changes nothing is rare
		h, err := genhistory.EveryKind(seed, 400)
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range h.Records {
			e, err := log.Unmarshal(r.Event)
			if err != nil {
				t.Fatal(err)
			}
			if r.Outcome == log.OutcomeApplied && h.Views[i].StreamRevision(e.Stream) == h.Views[i+1].StreamRevision(e.Stream) {
				stays[log.PeekKind(r.Event)] = r.Revision
			}
		}
	}
	delete(stays, log.KindCorrectionsEnabled) // only if it changes nothing
	for _, kind := range log.Kinds() {
		if listed := slices.Contains(changes.Unconditional, kind); listed != (stays[kind] != 0) {
			t.Errorf("%s: in the list unconditional: %t; leaves its stream's revision as it is: %t", kind, listed, stays[kind] != 0)
		}
	}

	_, err := newKit(t).Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{
		ExpectedRevision: new(uint64(1)),
		Payload:          &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: testNode}},
	}}}))
	if connect.CodeOf(err) != connect.CodeInvalidArgument || !strings.Contains(err.Error(), "expected_revision") {
		t.Errorf("labels of a node with an expected revision: %v", err)
	}
}
