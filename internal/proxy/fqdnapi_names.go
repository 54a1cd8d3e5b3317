package proxy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// listNames implements ListNames of FQDNService. For the present it asks the DNS proxy, which is ahead of the log; for the
// past it uses the log.
func (s *FQDNService) listNames(
	ctx context.Context, req *connect.Request[varvev1.ListNamesRequest],
) (*connect.Response[varvev1.ListNamesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	only, err := s.endpointFilter(c, req.Msg.Endpoint)
	if err != nil {
		return nil, err
	}
	if !c.IsCurrent() {
		return s.pastNames(ctx, c, only, req.Msg)
	}
	if s.Proxy.HTTP == nil {
		return nil, ErrNoProxy
	}
	req.Msg.Endpoint = "" // the proxy knows no workloads
	if len(only) == 1 {
		req.Msg.Endpoint = only[0].Ref.String()
	}
	resp, err := varvev1connect.NewFQDNServiceClient(s.Proxy.HTTP, "http://"+DNSHost).ListNames(ctx, connect.NewRequest(req.Msg))
	if told, ok := errors.AsType[*connect.Error](err); ok && connect.IsWireError(err) {
		return nil, connect.NewError(told.Code(), errors.New(told.Message()))
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, fmt.Errorf("the DNS proxy does not answer on %s: %w", s.Proxy.Socket, err))
	}
	resp.Msg.Names = slices.DeleteFunc(resp.Msg.Names, func(n *varvev1.KnownName) bool {
		return !only.Keeps(func(e *fsm.Endpoint) bool { return e.Ref.String() == n.Endpoint })
	})
	return connect.NewResponse(resp.Msg), nil
}

// endpointFilter is like [states.State.EndpointFilter], but one of the endpoints must be on this node.
func (s *FQDNService) endpointFilter(c *states.State, name string) (states.Only, error) {
	only, err := c.EndpointFilter(name)
	if !only.Keeps(func(e *fsm.Endpoint) bool { return e.Node == s.Node }) {
		return nil, apierr.NotFound("endpoint %s is on node %s%s; ask that node", only[0].Ref, only[0].Node, c.AtSuffix())
	}
	return only, err
}

// pastNames lists names from the log.
func (s *FQDNService) pastNames(
	ctx context.Context, c *states.State, only states.Only, req *varvev1.ListNamesRequest,
) (*connect.Response[varvev1.ListNamesResponse], error) {
	var pattern policy.FQDNSelector
	var addr netip.Addr
	var err error
	if req.Pattern != "" {
		pattern, err = policy.ParseFQDN("", req.Pattern)
		if err != nil {
			return nil, apierr.Invalid("pattern: %w", err)
		}
	}
	if req.Address != "" {
		addr, err = netip.ParseAddr(req.Address)
		if err != nil {
			return nil, apierr.Invalid("address: %q; give one such as 203.0.113.7", req.Address)
		}
		addr = addr.Unmap()
	}
	tables, err := c.Tables(ctx)
	if err != nil {
		return nil, err
	}
	opened := nameSetsByEndpoint(tables)
	out := &varvev1.ListNamesResponse{At: c.At, AskedUnixNs: c.AskedNS}
	for n := range c.View.Names() {
		e, ok := c.View.Endpoint(n.Endpoint)
		isLocal := ok && e.Node == s.Node
		isAsked := isLocal && (only == nil || slices.Contains(only, e))
		if !isAsked || (req.Pattern != "" && !pattern.Matches(n.Name)) {
			continue
		}
		k := &varvev1.KnownName{Endpoint: n.Endpoint.String(), Name: n.Name, Chain: n.Chain, Addresses: convert.KnownAddresses(n, addr)}
		for _, set := range opened[e.ID] {
			k.Selected = k.Selected || set.Matches(n.Name)
		}
		if len(k.Addresses) > 0 {
			out.Names = append(out.Names, k)
		}
	}
	return connect.NewResponse(out), nil
}

// nameSetsByEndpoint returns, for each endpoint id, the DNS names in the endpoint's rules.
func nameSetsByEndpoint(t *projections.Tables) map[uint32][]projections.NameSet {
	if t == nil {
		return nil
	}
	byTable := map[uint64][]projections.NameSet{}
	for row := range t.Learned.All() {
		byTable[row.Key.Table] = append(byTable[row.Key.Table], row.Value)
	}
	out := map[uint32][]projections.NameSet{}
	for row := range t.Endpoints.All() {
		if sets := byTable[row.Value.Egress.Table]; len(sets) > 0 {
			out[row.Key.ID] = sets
		}
	}
	return out
}
