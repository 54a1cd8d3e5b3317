package auditapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit/answer"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/hints"
	"github.com/varve-net/varve/internal/reconcile/maprows"
	"github.com/varve-net/varve/internal/x/nearest"
)

// Provenance implements AuditService.
func (s *Service) Provenance(
	ctx context.Context, req *connect.Request[varvev1.ProvenanceRequest],
) (*connect.Response[varvev1.ProvenanceResponse], error) {
	which := slices.Index(maprows.Names, req.Msg.Map)
	if which < 0 {
		return nil, apierr.Invalid("map: %q is not one of %s%s",
			req.Msg.Map, strings.Join(maprows.Names, ", "), nearest.Hint(req.Msg.Map, slices.Values(maprows.Names)))
	}
	key := strings.Join(strings.Fields(strings.Join(req.Msg.Key, " ")), " ")
	if key == "" {
		return nil, apierr.Invalid("key: empty; `varve bpf %s list` prints the keys", req.Msg.Map)
	}
	c, err := s.States.At(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	node := cmp.Or(req.Msg.Node, s.Node)
	t, err := s.Past.Tables(ctx, c.View.Revision(), node)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("node: %w%s", err, hints.Nodes(c.View, node)))
	}
	row, ok, err := maprows.All[which].Row(maprows.NewLegend(c.View, t, node), key)
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	if !ok {
		return nil, apierr.NotFound("map %s has no row %q%s on node %s; `varve bpf %s list` prints the keys",
			req.Msg.Map, key, c.AtSuffix(), node, req.Msg.Map)
	}
	resp := &varvev1.ProvenanceResponse{At: c.At, Node: node, Map: req.Msg.Map, Key: row.Key, Value: row.Value}
	resp.Rules, _ = convert.Cause(row.Cause)
	for _, revision := range row.Cause.Events {
		e, err := s.Auditor.Event(ctx, revision)
		if err != nil {
			return nil, apierr.FromPast(ctx, err)
		}
		resp.Events = append(resp.Events, answer.EventProto(&e))
	}
	return connect.NewResponse(resp), nil
}
