//go:build linux

package proxy

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

type factsFunc func()

func (f factsFunc) Append(context.Context, string, *eventpb.Event) (log.Revision, error) {
	f()
	return 0, nil
}

func TestNamesComeBeforeTheDeletion(t *testing.T) {
	for want, problem := range map[string]error{"a.io. 192.0.2.1": nil, "": errors.New("the proxy does not answer")} {
		s, got := dnsState(t), "no deletion"
		earlier := opens(true, "earlier.io. 192.0.2.3")
		earlier.Incarnation = 0
		p := &fakeProxy{changes: []*link.Changes{{Whole: true, Endpoints: []link.Names{earlier, opens(true, "a.io. 192.0.2.1")}}}}
		f := namesFirst{
			facts: factsFunc(func() { got = learned(s.View()) }),
			names: &dnsFacts{log: s, view: s.View, proxy: p, cluster: "c", node: "n", logger: slog.New(slog.DiscardHandler)},
			known: func(context.Context, string, netip.Addr, string) ([]verdict.LearnedAddress, error) {
				return []verdict.LearnedAddress{
					{Name: "a.io.", Addr: netip.MustParseAddr("192.0.2.1"), ExpiresNS: fsm.UntilClosed},
					{Name: "earlier.io.", Addr: netip.MustParseAddr("192.0.2.3"), ExpiresNS: fsm.UntilClosed},
				}, problem
			},
		}
		deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "d", Name: "web"}, Incarnation: 1}
		_, err := f.Append(t.Context(), "test", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
		if err != nil || got != want {
			t.Errorf("at the deletion the log has %q, %v; want %q", got, err, want)
		}
	}
}
