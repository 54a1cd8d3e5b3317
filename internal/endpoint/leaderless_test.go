package endpoint

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// gate is a log that accepts no facts while it is closed.
type gate struct {
	log.Appender
	disconnectEnded atomic.Bool
}

func (g *gate) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	if g.disconnectEnded.Load() {
		return nil, log.ErrNotLeader
	}
	return g.Appender.Append(ctx, events...)
}

// Endpoints are connected and disconnected while there is no leader, and the log gets the
// events later. If it rejects one, the endpoint is disconnected again.
func TestEndpointsWithoutALeader(t *testing.T) {
	n := newNode(t)
	g := &gate{Appender: n.log}
	facts, err := cluster.OpenFacts(cluster.FactsConfig{Log: g, View: n.log.View, Cluster: testlog.Cluster, Node: testlog.Node}, t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := facts.Close(); err != nil {
			t.Error(err)
		}
	}()
	n.eps.Facts, n.eps.View, n.eps.addresses.view = facts, facts.State, facts.State
	add := func(name, addr string) (hostInterface string) {
		t.Helper()
		spec := request(name)
		spec.Labels = map[string]string{"app": "web"}
		if addr != "" {
			spec.Addresses = addrs(addr)
		}
		ref, created, err := n.eps.Add(t.Context(), testlog.Actor, spec)
		if err != nil || !created {
			t.Fatalf("%s: created %t, %v", name, created, err)
		}
		e, _ := facts.State().Endpoint(ref)
		return e.HostInterface
	}
	add("seed", "")
	recorded := n.log.View().Revision()
	g.disconnectEnded.Store(true)
	stays, gone, taken := add("stays", ""), add("gone", ""), add("taken", "10.9.0.77")
	if _, err := n.eps.Delete(t.Context(), testlog.Actor, fsm.EndpointRef{Namespace: "default", Name: "gone"}); err != nil {
		t.Fatal(err)
	}
	if !n.links.up[stays] || n.links.up[gone] || !n.links.up[taken] || n.log.View().Revision() != recorded {
		t.Errorf("interfaces %v; the log went from revision %d to %d", n.links.up, recorded, n.log.View().Revision())
	}

	other := cluster.NewFacts(cluster.FactsConfig{Log: n.log, View: n.log.View, Cluster: testlog.Cluster, Node: "n2"})
	joined := &eventpb.NodeJoined{Name: "n2", Addresses: [][]byte{{10, 9, 0, 77}}}
	if _, err := other.Append(t.Context(), testlog.Actor, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}); err != nil {
		t.Fatal(err)
	}
	g.disconnectEnded.Store(false)
	ctx, stop := context.WithCancel(t.Context())
	facts.Ship(ctx, n.eps.UndoRefused, func(context.Context) {
		if waiting, _, _ := facts.Waiting(); waiting == 0 {
			stop()
		}
	})
	if !n.links.up[stays] || n.links.up[taken] || facts.State().IsDraft() {
		t.Errorf("interfaces %v after the log has decided", n.links.up)
	}
	if e, ok := n.log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: "stays"}); !ok || e.HostInterface != stays {
		t.Errorf("the log has %+v", e)
	}
}
