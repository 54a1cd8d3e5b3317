package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Provenance implements AuditService.
func (s *APIService) Provenance(
	ctx context.Context, req *connect.Request[varvev1.ProvenanceRequest],
) (*connect.Response[varvev1.ProvenanceResponse], error) {
	which := slices.Index(reconcile.BPFMapNames, req.Msg.Map)
	if which < 0 {
		return nil, apierr.Invalid("map: %q is not one of %s%s",
			req.Msg.Map, strings.Join(reconcile.BPFMapNames, ", "), phrase.Hint(req.Msg.Map, slices.Values(reconcile.BPFMapNames)))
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
		return nil, apierr.FromPast(ctx, fmt.Errorf("node: %w%s", err, apierr.NodeHint(c.View, node)))
	}
	row, ok, err := reconcile.BPFMaps[which].Row(reconcile.NewLegend(c.View, t, node), key)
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
		resp.Events = append(resp.Events, EventProto(&e))
	}
	return connect.NewResponse(resp), nil
}
