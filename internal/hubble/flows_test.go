package hubble

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/fanin"
)

// serveNode starts a node that has one flow for each port, at a time that grows with the port.
func serveNode(t *testing.T, name string, others []RemoteNode, ports ...uint16) (RemoteNode, *httptest.Server) {
	store, err := flows.Open(flows.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for _, port := range ports {
		at, a := time.Date(2020, 1, 1, 0, int(port), 0, 0, time.UTC).UnixNano(), netip.MustParseAddr("192.0.2.1")
		store.Observe(flows.Flow{
			Key: flows.Key{Src: a, Dst: a, Protocol: 6, Port: port, Verdict: flows.Forwarded}, Count: 1, FirstNS: at, LastNS: at,
		}, 0)
	}
	mux := http.NewServeMux()
	s := &Service{Config: Config{
		Cluster: "c", Node: name, Flows: store, View: fsm.New("c").View, RemoteNodes: func(context.Context) []RemoteNode { return others },
	}}
	s.Handle(mux)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return RemoteNode{name, observerconnect.NewObserverClient(server.Client(), server.URL)}, server
}

func TestFlowsOfAllNodes(t *testing.T) {
	t.Parallel()
	second, _ := serveNode(t, "n2", nil, 2, 4)
	broken, server := serveNode(t, "n3", nil)
	broken.Client = observerconnect.NewObserverClient(server.Client(), server.URL+"/missing")
	first, _ := serveNode(t, "n1", []RemoteNode{second, broken}, 1, 3)
	for want, request := range map[string]*observer.GetFlowsRequest{
		"[c/n3 1 2 3 4]": {},
		"[c/n3 2 3 4]":   {Number: 3},
		"[c/n3 1 2 3]":   {Number: 3, First: true},
	} {
		var got []any
		err := fanin.Relay(t.Context(), first.Client.GetFlows, request, func(r *observer.GetFlowsResponse) error {
			if r.GetFlow() != nil {
				got = append(got, r.GetFlow().GetL4().GetTCP().GetDestinationPort())
			} else {
				got = append(got, r.NodeName)
			}
			return nil
		})
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("%v: %v, %v; want %s", request, got, err, want)
		}
	}
}
