package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/hubble"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/x/fanin"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// expiredLookup lets the endpoint web of a node look up a.io, whose TTL then ends. It returns a flow to that address.
func (k *kit) expiredLookup(t *testing.T, node string) flows.Flow {
	t.Helper()
	web := testevent.Endpoint(node, "web", 5, func(e *eventpb.EndpointCreated) { e.Addresses = [][]byte{{10, 1, 0, 5}} })
	if node != testNode {
		web = testevent.Endpoint(node, "web", 5)
	}
	k.fact(t, node, web)
	created, addr := web.GetEndpointCreated(), netip.MustParseAddr("192.0.2.7")
	raw := [][]byte{addr.AsSlice()}
	e := &eventpb.Event{
		Actor: web.Actor, Origin: web.Origin, JournalSeq: 1,
		Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: node, Endpoints: []*eventpb.DnsNames{{
			Ref: created.Ref, Incarnation: created.Incarnation, Names: []*eventpb.DnsName{{Name: "a.io.", Opened: raw, Closed: raw}},
		}}}},
	}
	e.Stream = "dns/" + node
	if r, err := k.log.Append(t.Context(), e); err != nil || r[0].Outcome != log.OutcomeApplied {
		t.Fatal(r, err)
	}
	src, _ := netip.AddrFromSlice(created.Addresses[0])
	key := flows.Key{
		Src: src, SrcName: "default/web", Dst: addr, DstIdentity: abi.IdentityWorldIPv4, Protocol: 6, Port: 443, Verdict: flows.Forwarded,
	}
	now := time.Now().UnixNano()
	return flows.Flow{Key: key, Count: 1, FirstNS: now, LastNS: now}
}

func TestHubbleKeepsANameAfterItsTTL(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	k.flows.Observe(k.expiredLookup(t, testNode), 0)
	mux := http.NewServeMux()
	k.server.wired().api.Use[*hubble.Service]().Handle(mux)
	server := httptest.NewServer(mux)
	defer server.Close()
	var got []string
	client := observerconnect.NewObserverClient(server.Client(), server.URL)
	err := fanin.Relay(t.Context(), client.GetFlows, &observer.GetFlowsRequest{}, func(r *observer.GetFlowsResponse) error {
		got = append(got, r.GetFlow().GetDestinationNames()...)
		return nil
	})
	if err != nil || fmt.Sprint(got) != "[a.io]" {
		t.Errorf("got %q, %v; want a.io", got, err)
	}
}

// Only the archive has the flows of another node. They get their names from this filter.
func TestArchivedFlowKeepsANameAfterItsTTL(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	k.elsewhere(t, testevent.Node("n2"))
	f := k.expiredLookup(t, "n2")
	onMap, err := k.server.wired().api.Use[*flows.Namer]().Filter(t.Context(), &varvev1.MapFilter{}, "n2", f.FirstNS, f.LastNS)
	if err != nil {
		t.Fatal(err)
	}
	if _, to, _ := onMap.Match(&f); to != "a.io" {
		t.Errorf("got %q, want a.io", to)
	}
}
