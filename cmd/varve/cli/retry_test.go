package cli

import (
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/log/eventpb"
)

func TestARepeatedAppendHasTheFirstExitCode(t *testing.T) {
	f := startFakeAgent(t)
	for reason, want := range map[string]int{"": exitYes, "json: is invalid": exitNo} {
		f.on(varvev1connect.LogServiceAppendProcedure, &varvev1.AppendResponse{
			Results: []*varvev1.AppendResult{{Outcome: varvev1.Outcome_OUTCOME_REPEAT, Revision: 7, Reason: reason}},
		})
		if got := varve(t, f, "", "log", "append", "note", "--stream", "deploy", "--json", "1", "--request-id", "r1"); got.code != want {
			t.Errorf("first reason %q: %+v", reason, got)
		}
	}
}

// The first attempt has deleted the policy, so only the log knows the kind that belongs to the name.
func TestARepeatedDeleteFindsItsPolicy(t *testing.T) {
	f := startFakeAgent(t)
	f.on(varvev1connect.PolicyServiceListProcedure, &varvev1.ListPoliciesResponse{})
	f.on(varvev1connect.PolicyServiceDeleteProcedure, &varvev1.DeletePolicyResponse{Revision: 7})
	f.on(varvev1connect.LogServiceReadProcedure, &varvev1.Record{Event: &eventpb.Event{
		RequestId: "r1", Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ccnp("web")}},
	}})
	if got := varve(t, f, "", "policy", "delete", "web", "--request-id", "r2"); got.code != exitNo {
		t.Errorf("another request: %+v", got)
	}
	if got := varve(t, f, "", "policy", "delete", "web", "--request-id", "r1"); got.code != exitYes {
		t.Fatalf("the retry: %+v", got)
	}
	if sent := last[*varvev1.DeletePolicyRequest](t, f); !proto.Equal(sent.Ref, ccnp("web")) || sent.RequestId != "r1" {
		t.Errorf("sent %v", sent)
	}
}
