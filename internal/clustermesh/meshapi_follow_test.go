package clustermesh

import (
	"context"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
)

// The follower of another cluster has seen a revision that this node lacks. Only the leader knows whether that one is lost.
func TestAFollowerThatIsAheadHasNotDivergedUntilTheLeaderSaysSo(t *testing.T) {
	l, _ := testlog.Open(t)
	history := past.New(past.Config{Log: l})
	catchUpErr := log.ErrNotLeader
	reader := &states.Reader{Past: history, CatchUp: func(context.Context) error { return catchUpErr }}
	exporter := &Exporter{Log: l, Past: history, States: reader}
	ahead := &varvev1.FollowClusterRequest{Revision: uint64(l.View().Revision()) + 1}

	if diverged, err := exporter.hasDiverged(t.Context(), ahead); diverged || connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("without a leader: diverged %t, %v; want the error unavailable", diverged, err)
	}
	catchUpErr = nil
	if diverged, err := exporter.hasDiverged(t.Context(), ahead); !diverged || err != nil {
		t.Errorf("the leader lacks the revision too: diverged %t, %v; want true", diverged, err)
	}
}
