package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/nearest"
)

// Provenance implements AuditService.
func (s auditService) Provenance(ctx context.Context, req *connect.Request[varvev1.ProvenanceRequest]) (*connect.Response[varvev1.ProvenanceResponse], error) {
	which := slices.Index(mapNames, req.Msg.Map)
	if which < 0 {
		return nil, invalid("map: %q is not one of %s%s", req.Msg.Map, strings.Join(mapNames, ", "), nearest.Hint(req.Msg.Map, slices.Values(mapNames)))
	}
	key := strings.Join(strings.Fields(strings.Join(req.Msg.Key, " ")), " ")
	if key == "" {
		return nil, invalid("key: empty; `varve bpf %s list` prints the keys", req.Msg.Map)
	}
	c, err := s.viewAt(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	node := cmp.Or(req.Msg.Node, s.Node)
	t, err := s.Past.Tables(ctx, c.view.Revision(), node)
	if err != nil {
		return nil, pastError(ctx, fmt.Errorf("node: %w%s", err, nearNodes(c.view, node)))
	}
	row, ok, err := nodeMaps[which].row(newLegend(c.view, t, node), key)
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	if !ok {
		return nil, notFound("map %s has no row %q%s on node %s; `varve bpf %s list` prints the keys", req.Msg.Map, key, c.atSuffix(), node, req.Msg.Map)
	}
	resp := &varvev1.ProvenanceResponse{At: c.at, Node: node, Map: req.Msg.Map, Key: row.Key, Value: row.Value}
	resp.Rules, _ = causeStrings(row.Cause)
	for _, revision := range row.Cause.Events {
		e, err := s.auditor.Event(ctx, revision)
		if err != nil {
			return nil, pastError(ctx, err)
		}
		resp.Events = append(resp.Events, auditEvent(&e))
	}
	return connect.NewResponse(resp), nil
}
