package server

import (
	"cmp"
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/stateapi"
)

// auditService answers questions about the past. Package audit finds the answers.
type auditService struct{ *Server }

// kindsWithField are the kinds of rows that have a field of their own in an AuditAtResponse.
var kindsWithField = []string{"namespace", "node", "identity", "endpoint", "policy", "name"}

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
	resp.State = stateapi.Summary(c.view)
	resp.Counts = stateapi.Counts(resp.State, kindsWithField...)
	if req.Msg.Summary {
		return connect.NewResponse(resp), nil
	}
	stateapi.AddRows(resp.State, c.view, kindsWithField...)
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
