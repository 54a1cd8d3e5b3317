package cli

import (
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log/eventpb"
)

func TestTheRetryOfARejectedEventFailsAgain(t *testing.T) {
	f := startFakeAgent(t)
	answer := func(outcome varvev1.Outcome, reason string) result {
		f.on(varvev1connect.LogServiceAppendProcedure,
			&varvev1.AppendResponse{Results: []*varvev1.AppendResult{{Outcome: outcome, Revision: 7, Reason: reason}}})
		return varve(t, f, `{"namespaceDeleted": {"name": "a"}, "requestId": "r"}`, "log", "append")
	}
	first, again := answer(varvev1.Outcome_OUTCOME_REJECTED, "does not exist"), answer(varvev1.Outcome_OUTCOME_REPEAT, "does not exist")
	if first.code != exit.No || again != first {
		t.Errorf("first %+v, then %+v", first, again)
	}
	if got := answer(varvev1.Outcome_OUTCOME_REPEAT, ""); got.code != exit.Yes {
		t.Errorf("the repeat of an applied event: %+v", got)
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
	if got := varve(t, f, "", "policy", "delete", "web", "--request-id", "r2"); got.code != exit.Yes {
		t.Fatalf("another request: %+v", got)
	}
	if sent := last[*varvev1.DeletePolicyRequest](t, f); proto.Equal(sent.Ref, ccnp("web")) {
		t.Errorf("another request has sent %v", sent)
	}
	if got := varve(t, f, "", "policy", "delete", "web", "--request-id", "r1"); got.code != exit.Yes {
		t.Fatalf("the retry: %+v", got)
	}
	if sent := last[*varvev1.DeletePolicyRequest](t, f); !proto.Equal(sent.Ref, ccnp("web")) || sent.RequestId != "r1" {
		t.Errorf("sent %v", sent)
	}
}
