package endpoint

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

type emptyLog struct{}

func (emptyLog) View() fsm.View           { return fsm.New("c").View() }
func (emptyLog) Changed() <-chan struct{} { return nil }

type workloadMembership struct{ foreign error }

func (m workloadMembership) Foreign() error     { return m.foreign }
func (m workloadMembership) Unconfirmed() error { return m.foreign }

// policies lists policies that the log lacks until a time.
type policies struct {
	until time.Time
	err   error
	lists int
}

func (p *policies) Policies(context.Context, string) (func(fsm.View, string) error, error) {
	p.lists++
	return func(_ fsm.View, namespace string) error {
		if time.Now().Before(p.until) {
			return errors.New("no deny in " + namespace)
		}
		return nil
	}, p.err
}

func newSource() *WorkloadSource {
	return &WorkloadSource{
		Log: emptyLog{}, Logger: slog.New(slog.DiscardHandler),
		Ask: func(_ context.Context, _ fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
			return &eventpb.WorkloadSet{Uid: uid}, nil
		},
	}
}

var web = fsm.EndpointRef{Namespace: "shop", Name: "web"}

// The orchestrator stands in for a slow log, but not for one that lacks its policies.
func TestWhenTheOrchestratorIsAsked(t *testing.T) {
	for name, c := range map[string]struct {
		membership WorkloadMembership
		lacksFor   time.Duration
		listErr    error
		want       string // in the error; empty: the workload starts
	}{
		"a log with all policies":   {},
		"a policy that comes late":  {lacksFor: patience / 2},
		"a policy that never comes": {lacksFor: time.Hour, want: "no deny in shop"},
		"no list of policies":       {listErr: errors.New("refused"), want: "refused"},
		"a new log":                 {membership: workloadMembership{}, want: "does not have the orchestrator's policies"},
		"another cluster's log":     {membership: workloadMembership{errors.New("foreign")}, want: "foreign"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, until := newSource(), time.Now().Add(c.lacksFor)
			s.Membership, s.Policies = c.membership, &policies{until: until, err: c.listErr}
			w, err := s.Workload(t.Context(), web, "u")
			right := w.GetUid() == "u" && !time.Now().Before(until)
			if c.want != "" {
				right = errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), c.want)
			}
			if !right {
				t.Errorf("%s: %v, %v", name, w, err)
			}
		})
	}
}

// A list that began before the orchestrator had a workload may lack an older policy. Later lists are shared.
func TestListsOfPolicies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := newSource(), &policies{}
		s.Policies = p
		for want := 1; want <= 2; want++ {
			if _, err := s.Workload(t.Context(), web, "u"); err != nil || p.lists != want {
				t.Fatalf("%d lists for %d workloads in a row: %v", p.lists, want, err)
			}
		}
		p.until, p.lists = time.Now().Add(time.Hour), 0
		const pods = 10
		var all sync.WaitGroup
		for range pods {
			all.Go(func() { _, _ = s.Workload(t.Context(), web, "u") })
		}
		if all.Wait(); p.lists > pods+int(patience/listFor) {
			t.Errorf("%d lists while %d workloads waited", p.lists, pods)
		}
	})
}
