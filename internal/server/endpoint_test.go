package server

import (
	"context"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/log/eventpb"
)

// relabels is a fake for an agent that already has the endpoint with other labels.
type relabels struct {
	endpoints
	update func(labels map[string]string)
}

func (r relabels) Add(_ context.Context, _ string, req endpoint.Spec) (fsm.EndpointRef, bool, error) {
	if req.Labels != nil {
		r.update(req.Labels)
	}
	return fsm.EndpointRef{Namespace: "default", Name: req.Ref.Name}, false, nil
}

func TestAddTellsOfChanges(t *testing.T) {
	k := newKit(t)
	k.endpoint(t, "w", "web", "10.1.0.2", 2)
	s := k.server.wired().api.Use[*endpoint.Service]()
	s.Endpoints = relabels{update: func(labels map[string]string) {
		k.node(t, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: "w"}, Incarnation: 1, Labels: labels,
		}}})
	}}
	for want, labels := range map[bool]map[string]string{true: {"app": "db"}, false: nil} {
		resp, err := s.Add(t.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{Name: "w", Labels: labels}))
		if err != nil || resp.Msg.Created || resp.Msg.Changed != want {
			t.Errorf("labels %v: %v, %v; want changed %v", labels, resp, err, want)
		}
	}
}
