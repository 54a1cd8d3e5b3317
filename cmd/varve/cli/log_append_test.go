package cli

import (
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

func TestTheRetryOfARejectedEventFailsAgain(t *testing.T) {
	f := startFakeAgent(t)
	answer := func(outcome varvev1.Outcome, reason string) result {
		f.on(v1c.LogServiceAppendProcedure, &varvev1.AppendResponse{Results: []*varvev1.AppendResult{{Outcome: outcome, Revision: 7, Reason: reason}}})
		return varve(t, f, `{"namespaceDeleted": {"name": "a"}, "requestId": "r"}`, "log", "append")
	}
	first, again := answer(varvev1.Outcome_OUTCOME_REJECTED, "does not exist"), answer(varvev1.Outcome_OUTCOME_REPEAT, "does not exist")
	if first.code != exitNo || again != first {
		t.Errorf("first %+v, then %+v", first, again)
	}
	if got := answer(varvev1.Outcome_OUTCOME_REPEAT, ""); got.code != exitYes {
		t.Errorf("the repeat of an applied event: %+v", got)
	}
}
