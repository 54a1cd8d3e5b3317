//go:build linux

package reconcile

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// An address goes from one endpoint to nobody, and then to another endpoint. Each time keeps its owner.
func TestEarlierOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := fsm.New("c")
		w := testevent.Writer{T: t, Cluster: "c", State: state}
		p := project(&growing{state, t}, func(context.Context, *projections.Tables, projections.Delta) (dataplane.Stats, error) {
			return dataplane.Stats{}, nil
		})
		// enforce returns a time at which the events are in force.
		enforce := func(events ...*eventpb.Event) int64 {
			w.Node(testlog.Node, events...)
			if _, err := p.Round(t.Context()); err != nil {
				t.Fatal(err)
			}
			timing.Sleep(t.Context(), time.Millisecond)
			defer timing.Sleep(t.Context(), time.Millisecond)
			return time.Now().UnixNano()
		}
		addr, other := netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("192.0.2.1")
		ownerAt := func(ns int64) string {
			view, _, ok := p.Earlier(ns, other, addr)
			if !ok {
				return "as now"
			}
			if e, ok := view.EndpointAt(addr); ok {
				return e.Ref.Name
			}
			return "nobody"
		}
		web := testevent.Endpoint(testlog.Node, "web", 5)
		deleted := &eventpb.EndpointDeleted{Ref: web.GetEndpointCreated().Ref, Incarnation: web.GetEndpointCreated().Incarnation}
		times := map[string]int64{}
		times["web"] = enforce(testevent.Node(testlog.Node), web)
		times["nobody"] = enforce(&eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
		times["as now"] = enforce(testevent.Endpoint(testlog.Node, "later", 5))
		enforce(testevent.Endpoint(testlog.Node, "unrelated", 6))
		for want, ns := range times {
			if got := ownerAt(ns); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		timing.Sleep(t.Context(), earlierFor)
		if enforce(); len(p.earlier) > 0 {
			t.Errorf("%d states are still kept", len(p.earlier))
		}
	})
}
