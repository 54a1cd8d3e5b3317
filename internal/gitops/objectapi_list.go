package gitops

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/restore"
)

// List implements ObjectService.
func (s *ObjectService) List(
	ctx context.Context, req *connect.Request[varvev1.ListObjectsRequest],
) (*connect.Response[varvev1.ListObjectsResponse], error) {
	c, err := s.States.WithBackends(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	scope, err := restore.NewScope(len(req.Msg.Only) == 0, req.Msg.Only, nil)
	if err != nil {
		return nil, apierr.Invalid("%v", err)
	}
	resp := &varvev1.ListObjectsResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for o := range c.View.Objects() {
		switch {
		case o.GetSettings() != nil, o.GetCluster() != nil: // no manifest sets these
		case scope.Excludes(o) != "", req.Msg.Set != "" && !slices.Contains(o.Sets, req.Msg.Set):
		case s.followsKubernetes(c.View) && restore.OfKubernetes(c.View, o):
			resp.OfKubernetes++
		default:
			resp.Objects = append(resp.Objects, ListedObjects(c.View, o))
		}
	}
	named := req.Msg.Set != "" || slices.ContainsFunc(req.Msg.Only, func(term string) bool { return strings.Contains(term, "/") })
	if named && len(resp.Objects) == 0 && resp.OfKubernetes == 0 {
		return nil, apierr.NotFound("no object matches%s; `varve get` lists all objects with their sets", c.AtSuffix())
	}
	slices.SortFunc(resp.Objects, func(a, b *varvev1.ListedObject) int { return strings.Compare(a.Stream, b.Stream) })
	return connect.NewResponse(resp), nil
}
