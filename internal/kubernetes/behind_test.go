package kubernetes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// cutOffLog is the log of a node that gets no answers while stale is set. Its events still reach the leader.
type cutOffLog struct {
	*raftlog.Log
	stale *fsm.View
}

func (l *cutOffLog) View() fsm.View {
	if l.stale != nil {
		return *l.stale
	}
	return l.Log.View()
}

func (l *cutOffLog) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	results, err := l.Log.Append(ctx, events...)
	if l.stale != nil {
		return nil, log.ErrUncertain
	}
	return results, err
}

func (l *cutOffLog) CatchUp(context.Context) error {
	if l.stale != nil {
		return log.ErrNotLeader
	}
	return nil
}

// A change is committed without an answer, and then undone in Kubernetes. The stale View agrees with Kubernetes, but
// the log does not.
func TestAStaleViewSettlesNothing(t *testing.T) {
	s := newStation(t)
	l := &cutOffLog{Log: s.log}
	namespaces := newSource(t.Context(), s.namespaces(), l.View, func() {})
	s.Follower.Log, s.sources["namespaces"] = l, namespaces
	follow := func(access string) error {
		shop := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: map[string]string{"access": access}}}
		return errors.Join(namespaces.Replace([]any{shop}, ""), s.catchUp(t.Context(), slices.Collect(maps.Values(s.sources)), 1, true))
	}
	if err := follow("strict"); err != nil {
		t.Fatal(err)
	}
	l.stale = new(s.log.View())
	for _, access := range []string{"open", "strict"} {
		if follow(access) == nil {
			t.Errorf("%s: no error while the node is cut off", access)
		}
	}
	l.stale = nil
	s.append(1)
	if shop, _ := s.log.View().Namespace("shop"); shop.Labels["access"] != "strict" {
		t.Errorf("the log keeps %v", shop.Labels)
	}
}

func TestANodeThatIsBehindDoesNotFollow(t *testing.T) {
	s := newStation(t)
	s.Follower.Log = &cutOffLog{Log: s.log, stale: new(s.log.View())}
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	if s.follow(ctx); ctx.Err() != nil {
		t.Error("it keeps the lease")
	}
}
