package audit

import (
	"cmp"
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/witnesses"
)

// The code in api*.go implements AuditService, which answers questions about the past.

// APIService implements AuditService.
type APIService struct {
	Node          string
	TunnelPort    int
	Log           states.Source
	Past          *past.Past
	Enforced      func() ([]digestlog.Record, error) // the digests of the tables that were in force; may be nil
	ReplayCluster func(context.Context, *varvev1.AuditReplayRequest, func(*varvev1.ReplayUpdate)) (*varvev1.AuditReplayResponse, error)
	Auditor       *Auditor
	Evidence      *ConnectionReader
	States        *states.Reader
	Witnesses     *witnesses.Checker
}

// kindsWithField are the kinds of rows that have a field of their own in an AuditAtResponse.
var kindsWithField = []string{"namespace", "node", "identity", "endpoint", "policy", "name"}

// At implements AuditService.
func (s *APIService) At(
	ctx context.Context, req *connect.Request[varvev1.AuditAtRequest],
) (*connect.Response[varvev1.AuditAtResponse], error) {
	c, err := s.States.At(ctx, cmp.Or(req.Msg.At, "now"))
	if err != nil {
		return nil, err
	}
	chain, digest := c.View.Chain(), c.View.Digest()
	resp := &varvev1.AuditAtResponse{At: c.At, Cluster: c.View.Cluster(), Chain: chain[:], StateDigest: digest[:]}
	if req.Msg.Node != "" {
		return s.tablesAt(ctx, c, req.Msg, resp)
	}
	resp.State = restore.StateSummary(c.View)
	resp.Counts = restore.StateCounts(resp.State, kindsWithField...)
	if req.Msg.Summary {
		return connect.NewResponse(resp), nil
	}
	restore.AddRows(resp.State, c.View, kindsWithField...)
	for ns := range c.View.Namespaces() {
		resp.Namespaces = append(resp.Namespaces, &varvev1.Namespace{Name: ns.Name, Labels: ns.Labels, Revision: uint64(ns.Revision)})
	}
	resp.Nodes = convert.Nodes(c.View)
	resp.Identities = convert.Identities(c.View)
	for ep := range c.View.Endpoints() {
		resp.Endpoints = append(resp.Endpoints, convert.Endpoint(ep))
	}
	for p := range c.View.Policies() {
		resp.Policies = append(resp.Policies, convert.Policy(c.View, p, ""))
	}
	resp.Names = convert.LearnedNames(c.View)
	notes, err := s.Auditor.Notes(ctx, c.View, 0)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	resp.Notes = EventsProto(notes)
	return connect.NewResponse(resp), nil
}

// tablesAt adds a node's tables to the response.
func (s *APIService) tablesAt(
	ctx context.Context, c *states.State, req *varvev1.AuditAtRequest, resp *varvev1.AuditAtResponse,
) (*connect.Response[varvev1.AuditAtResponse], error) {
	t, err := s.Past.Tables(ctx, c.View.Revision(), req.Node)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("node: %w", err))
	}
	digest := t.Digest()
	resp.Node, resp.TablesDigest = req.Node, digest[:]
	for _, sum := range t.Summaries() {
		resp.Tables = append(resp.Tables, &varvev1.TableStatus{Name: sum.Map, Rows: uint64(sum.Rows), Digest: sum.Digest[:]})
	}
	if !req.Summary {
		d := reconcile.DumpMap{Legend: reconcile.NewLegend(c.View, t, req.Node)}
		resp.Rows = &varvev1.DumpResponse{At: c.At}
		for _, m := range reconcile.BPFMaps {
			if err := m.Dump(d, t, resp.Rows); err != nil {
				return nil, connect.NewError(connect.CodeInternal, err)
			}
		}
	}
	return connect.NewResponse(resp), nil
}

// Replay implements AuditService.
func (s *APIService) Replay(
	ctx context.Context, req *connect.Request[varvev1.AuditReplayRequest],
) (*connect.Response[varvev1.AuditReplayResponse], error) {
	out, err := s.ReplayCluster(ctx, req.Msg, func(*varvev1.ReplayUpdate) {})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(out), nil
}
