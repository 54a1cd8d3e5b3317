package nodes

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// SaveEndpoints returns a node's endpoints, for [RestoreEndpoints].
func SaveEndpoints(view fsm.View, node string) (saved [][]byte) {
	for e := range view.Endpoints() {
		if e.Node == node {
			b, _ := proto.Marshal(e.Event()) // it has come from an event
			saved = append(saved, b)
		}
	}
	return saved
}

// RestoreEndpoints states again what a node had said about its endpoints in events that are lost. Otherwise running
// containers would lose their network, and their orchestrator would not notice. It goes on after an error.
func RestoreEndpoints(ctx context.Context, facts *cluster.Facts, saved [][]byte) error {
	running := map[fsm.EndpointRef]*eventpb.EndpointCreated{}
	for _, b := range saved {
		c := new(eventpb.EndpointCreated)
		if err := proto.Unmarshal(b, c); err != nil {
			return fmt.Errorf("saved endpoint: %w", err)
		}
		if mayExist(c.Netns, c.NetnsId) {
			running[fsm.EndpointRef{Namespace: c.Ref.GetNamespace(), Name: c.Ref.GetName()}] = c
		}
	}
	var events []*eventpb.Event
	for e := range facts.State().Endpoints() {
		switch c := running[e.Ref]; {
		case e.Node != facts.Node:
		case c != nil && c.Incarnation <= e.Incarnation:
			delete(running, e.Ref)
		case !mayExist(e.Netns, e.NetnsID): // a running container may have its address now
			deleted := &eventpb.EndpointDeleted{Ref: e.Event().Ref, Incarnation: e.Incarnation}
			events = append(events, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
		}
	}
	for _, c := range running {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: c}})
	}
	var errs []error
	for _, e := range events {
		_, err := facts.Append(ctx, "cluster-recover:"+facts.Node, e)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// mayExist is true unless a network namespace is known to be gone.
func mayExist(netns, id string) bool {
	now, err := datapath.NetnsID(netns)
	if err != nil {
		return !errors.Is(err, datapath.ErrNoNamespace)
	}
	return now == id
}
