package service

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// A service can have one address in several lists. Each failure and recovery takes one event of each node that checks it.
func TestAddressInTwoLists(t *testing.T) {
	t.Parallel()
	address := netip.MustParseAddr("10.0.0.1")
	for name, second := range map[string]struct {
		node, portName string
		port           uint32
		failed, events int // while port 8080 is dead
	}{
		"another node checks it":         {"n2", "", 8080, 2, 2},
		"another node, at another port":  {"n2", "", 8081, 1, 1},
		"the same node, at another port": {"n1", "", 8081, 2, 1},
		"nobody checks it":               {"n1", "other", 8081, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := twoBackends(t)
				l.Node("n2", testevent.Node("n2"))
				l.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
					CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
				}})
				l.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
					Ref:     &eventpb.BackendsRef{Namespace: "default", Name: "web-2"},
					Service: "web",
					Ports:   &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Name: second.portName, Protocol: 6, Port: second.port}}},
					Changed: []*eventpb.Backend{{Address: address.AsSlice(), Ready: true, Serving: true, Node: second.node}},
				}}})
				var dead atomic.Bool
				var events atomic.Int32
				var running sync.WaitGroup
				defer running.Wait()
				ctx, end := context.WithCancel(t.Context())
				defer end()
				for _, node := range []string{"n1", "n2"} {
					c := HealthChecker{Node: node, Log: l, Logger: slog.New(slog.DiscardHandler)}
					c.Append = func(_ context.Context, e *eventpb.Event) error {
						if events.Add(1) > 10 {
							return errors.New("too many events")
						}
						l.Node(node, e)
						return nil
					}
					c.Probe = func(_ context.Context, target HealthTarget) error {
						if dead.Load() && target.Addr == netip.AddrPortFrom(address, 8080) {
							return errors.New("dead")
						}
						return nil
					}
					running.Go(func() { c.Run(ctx) })
				}
				for i, want := range []int{second.failed, 0} {
					dead.Store(i == 0)
					time.Sleep(10 * time.Second)
					synctest.Wait()
					failed := 0
					for _, b := range l.View().BackendsAt(address) {
						if b.FailedBy != "" {
							failed++
						}
					}
					if n := int(events.Swap(0)); failed != want || n != second.events {
						t.Errorf("dead %t: %d have failed after %d events, want %d after %d", i == 0, failed, n, want, second.events)
					}
				}
			})
		})
	}
}
