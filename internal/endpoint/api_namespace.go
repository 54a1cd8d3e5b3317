package endpoint

import (
	"context"
	"maps"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log/eventpb"
)

// NamespaceService has the handlers of varve.v1.NamespaceService.
type NamespaceService struct {
	States *states.Reader
	Writer *changes.Writer
}

// Apply implements NamespaceService.
func (s *NamespaceService) Apply(
	ctx context.Context, req *connect.Request[varvev1.ApplyNamespaceRequest],
) (*connect.Response[varvev1.ApplyNamespaceResponse], error) {
	if req.Msg.Name == "" {
		return nil, apierr.Invalid("name: empty; name the namespace")
	}
	r, err := s.Writer.Append(ctx, &eventpb.Event{
		RequestId: req.Msg.RequestId, ExpectedRevision: req.Msg.ExpectedRevision,
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: req.Msg.Name, Labels: req.Msg.Labels}},
	})
	if err != nil {
		return nil, err
	}
	if err := s.Writer.Enforced(ctx, r.Revision); err != nil {
		return nil, err
	}
	view, err := s.Writer.ViewAfter(ctx, r)
	if err != nil {
		return nil, err
	}
	for _, ns := range namespaces(view) {
		if ns.Name == req.Msg.Name {
			return connect.NewResponse(&varvev1.ApplyNamespaceResponse{Namespace: ns}), nil
		}
	}
	return nil, apierr.NotFound("namespace %s was deleted meanwhile", req.Msg.Name)
}

// List implements NamespaceService.
func (s *NamespaceService) List(
	ctx context.Context, req *connect.Request[varvev1.ListNamespacesRequest],
) (*connect.Response[varvev1.ListNamespacesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ListNamespacesResponse{
		Namespaces: namespaces(c.View),
		Revision:   uint64(c.View.Revision()),
		At:         c.At,
	}), nil
}

// namespaces returns all namespaces: those that were applied, and those that only endpoints use.
func namespaces(view fsm.View) []*varvev1.Namespace {
	byName := map[string]*varvev1.Namespace{}
	for ns := range view.Namespaces() {
		byName[ns.Name] = &varvev1.Namespace{Name: ns.Name, Labels: maps.Clone(ns.Labels), Revision: uint64(ns.Revision)}
	}
	for ep := range view.Endpoints() {
		ns := byName[ep.Ref.Namespace]
		if ns == nil {
			ns = &varvev1.Namespace{Name: ep.Ref.Namespace}
			byName[ns.Name] = ns
		}
		ns.Endpoints++
	}
	out := make([]*varvev1.Namespace, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		out = append(out, byName[name])
	}
	return out
}
