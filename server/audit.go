package server

import (
	"cmp"
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// auditService answers questions about the past. Package audit finds the answers.
type auditService struct{ *Server }

// At implements AuditService.
func (s auditService) At(ctx context.Context, req *connect.Request[varvev1.AuditAtRequest]) (*connect.Response[varvev1.AuditAtResponse], error) {
	c, err := s.viewAt(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	chain, digest := c.view.Chain(), c.view.Digest()
	resp := &varvev1.AuditAtResponse{At: c.at, Cluster: c.view.Cluster(), Chain: chain[:], StateDigest: digest[:]}
	if req.Msg.Node != "" {
		return s.tablesAt(ctx, c, req.Msg, resp)
	}
	for ns := range c.view.Namespaces() {
		resp.Namespaces = append(resp.Namespaces, &varvev1.Namespace{Name: ns.Name, Labels: ns.Labels, Revision: uint64(ns.Revision)})
	}
	resp.Nodes = nodes(c.view)
	resp.Identities = identities(c.view)
	for ep := range c.view.Endpoints() {
		resp.Endpoints = append(resp.Endpoints, describeEndpoint(ep))
	}
	for p := range c.view.Policies() {
		resp.Policies = append(resp.Policies, policyProto(c.view, p, ""))
	}
	resp.Names = learnedNames(c.view)
	for _, n := range []struct {
		what  string
		count int
	}{
		{"namespaces", len(resp.Namespaces)}, {"nodes", len(resp.Nodes)}, {"identities", len(resp.Identities)},
		{"endpoints", len(resp.Endpoints)}, {"policies", len(resp.Policies)}, {"names", len(resp.Names)},
	} {
		resp.Counts = append(resp.Counts, &varvev1.AuditCount{What: n.what, Count: uint64(n.count)})
	}
	if req.Msg.Summary {
		resp.Namespaces, resp.Nodes, resp.Identities, resp.Endpoints, resp.Policies, resp.Names = nil, nil, nil, nil, nil, nil
		return connect.NewResponse(resp), nil
	}
	notes, err := s.auditor.Notes(ctx, c.view, 0)
	if err != nil {
		return nil, pastError(ctx, err)
	}
	resp.Notes = eventsProto(notes)
	return connect.NewResponse(resp), nil
}

// tablesAt adds a node's tables to the response.
func (s auditService) tablesAt(ctx context.Context, c *viewAt, req *varvev1.AuditAtRequest, resp *varvev1.AuditAtResponse) (*connect.Response[varvev1.AuditAtResponse], error) {
	t, err := s.Past.Tables(ctx, c.view.Revision(), req.Node)
	if err != nil {
		return nil, pastError(ctx, fmt.Errorf("node: %w", err))
	}
	digest := t.Digest()
	resp.Node, resp.TablesDigest = req.Node, digest[:]
	for _, sum := range t.Summaries() {
		resp.Tables = append(resp.Tables, &varvev1.TableStatus{Name: sum.Map, Rows: uint64(sum.Rows), Digest: sum.Digest[:]})
	}
	if !req.Summary {
		d := dump{Legend: newLegend(c.view, t, req.Node)}
		resp.Rows = &varvev1.DumpResponse{At: c.at}
		for _, m := range nodeMaps {
			if err := m.dump(d, t, resp.Rows); err != nil {
				return nil, connect.NewError(connect.CodeInternal, err)
			}
		}
	}
	return connect.NewResponse(resp), nil
}
