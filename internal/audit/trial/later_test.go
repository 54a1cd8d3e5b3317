package trial

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// past has the records and the states after them. Index 0 is the empty log.
type past struct {
	records []log.Record
	views   []fsm.View
}

func (past) Oldest() log.Revision                                           { return 0 }
func (p past) Record(_ context.Context, r log.Revision) (log.Record, error) { return p.records[r], nil }
func (p past) View(_ context.Context, r log.Revision) (fsm.View, error)     { return p.views[r], nil }

// For each choice of revisions, the trial and the command must give the same objects, or both refuse.
func TestUndoKeepingLaterIsTheCommand(t *testing.T) {
	const manifest = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p}, spec: {endpointSelector: {},
  ingress: [{fromEndpoints: [{matchLabels: {app: %s}}], toPorts: [{ports: [{port: '%s'}]}]}]}}`
	state := fsm.New("default")
	p := past{make([]log.Record, 1), []fsm.View{state.View()}}
	history := NewHistory(state.View().Excerpt(nil, nil), func(string) bool { return true })
	for _, v := range [][2]string{{"web", "80"}, {"typo", "80"}, {"typo", "81"}, {"db", "81"}, {"db", "82"}} {
		e := testevent.Policies(t, fmt.Sprintf(manifest, v[0], v[1]))[0]
		record, _ := testevent.Writer{T: t, Cluster: "default", State: state}.Try(eventpb.Role_ROLE_ADMIN, "", e)
		p.records, p.views = append(p.records, record), append(p.views, state.View())
		if err := history.Add(&record); err != nil {
			t.Fatal(err)
		}
	}
	now, accepted := state.View(), 0
	for chosen := 1; chosen < 1<<len(history.Changes); chosen++ {
		req := restoreplan.Request{Alone: true, KeepLater: true}
		var changes []*Change
		for i := len(history.Changes) - 1; i >= 0; i-- {
			if c := history.Changes[i]; chosen>>i&1 == 1 {
				changes, req.Revisions = append(changes, c), append(req.Revisions, c.Revision)
			}
		}
		s := New(now)
		err := s.UndoKeepingLater(changes)
		revert, refusal := restoreplan.NewRevert(t.Context(), p, now, req)
		if errors.Is(err, restoreplan.ErrRefused) && errors.Is(refusal, restoreplan.ErrRefused) {
			continue
		}
		if err != nil || refusal != nil {
			t.Fatalf("%v: the trial has %v, the command %v", req.Revisions, err, refusal)
		}
		accepted++
		want := revert.Changes[0]
		if got := restoreplan.ObjectOf(s.View(), want.Object().Stream); !restoreplan.Same(got, want.To) {
			t.Errorf("%v: got %v, want %v", req.Revisions, got, want.To)
		}
	}
	// Each of two fields loses none, one or both of its changes, and the policy stays; or all revisions go.
	if accepted != 3*3-1+1 {
		t.Errorf("%d choices are accepted, want 9", accepted)
	}
}
