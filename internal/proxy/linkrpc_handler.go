package proxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in linkrpc*.go carries link.Proxy over a unix socket: NewHandler is the
// proxy's side, NewClient the agent's.

// NewHandler returns an HTTP handler for p, and the path at which to register it.
func NewHandler(p link.Proxy, opts ...connect.HandlerOption) (path string, h http.Handler) {
	return varvev1connect.NewDNSProxyServiceHandler(&handler{p}, opts...)
}

type handler struct{ proxy link.Proxy }

// answer returns m as a response, or converts err to an error with a code that the client can distinguish.
func answer[T any](m *T, err error) (*connect.Response[T], error) {
	switch {
	case err == nil:
		return connect.NewResponse(m), nil
	case errors.Is(err, link.ErrOtherNode):
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	case errors.Is(err, context.Canceled):
		return nil, connect.NewError(connect.CodeCanceled, err)
	}
	return nil, connect.NewError(connect.CodeInternal, err)
}

func (h *handler) Status(ctx context.Context, _ *connect.Request[varvev1.DNSProxyStatusRequest]) (*connect.Response[varvev1.DNSProxyStatusResponse], error) {
	s, err := h.proxy.Status(ctx)
	m := &varvev1.DNSProxyStatusResponse{
		Cluster: s.Cluster, Node: s.Node, Pid: uint64(s.PID), Version: s.Version, RulesRevision: s.Rules, Last: s.Last, Error: s.Err, Lost: s.Lost,
		FollowsMaps: s.FollowsMaps,
	}
	for _, o := range s.Overuses {
		m.Overuses = append(m.Overuses, &varvev1.DNSProxyOveruse{
			Namespace: o.Namespace, Name: o.Name, Of: o.Of, Addresses: uint64(o.Addresses), Limit: uint64(o.Limit), Refused: o.Refused,
		})
	}
	return answer(m, err)
}

func (h *handler) Load(ctx context.Context, r *connect.Request[varvev1.DNSProxyLoadRequest]) (*connect.Response[varvev1.DNSProxyLoadResponse], error) {
	rules, err := link.ParseRules(r.Msg.Rules)
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	return answer(&varvev1.DNSProxyLoadResponse{}, h.proxy.LoadRules(ctx, rules))
}

func (h *handler) Seed(ctx context.Context, r *connect.Request[varvev1.DNSProxySeedRequest]) (*connect.Response[varvev1.DNSProxySeedResponse], error) {
	var known []*eventpb.DnsObserved
	for _, b := range r.Msg.Observed {
		o := new(eventpb.DnsObserved)
		if err := o.UnmarshalVT(b); err != nil {
			return nil, connect.NewError(connect.CodeInvalidArgument, err)
		}
		known = append(known, o)
	}
	return answer(&varvev1.DNSProxySeedResponse{}, h.proxy.Seed(ctx, known))
}

func (h *handler) Changes(ctx context.Context, r *connect.Request[varvev1.DNSProxyChangesRequest]) (*connect.Response[varvev1.DNSProxyChangesResponse], error) {
	wait, cancel := context.WithTimeout(ctx, time.Duration(r.Msg.WaitMilliseconds)*time.Millisecond)
	defer cancel()
	changes, err := h.proxy.Changes(wait, r.Msg.After, time.Duration(r.Msg.LingerMilliseconds)*time.Millisecond)
	m := new(varvev1.DNSProxyChangesResponse)
	if err != nil || changes == nil {
		return answer(m, err)
	}
	m.Last, m.Whole = changes.Last, changes.Whole
	for _, x := range changes.Endpoints {
		b, err := x.MarshalVT()
		if err != nil {
			return nil, connect.NewError(connect.CodeInternal, err)
		}
		m.Endpoints = append(m.Endpoints, &varvev1.DNSProxyNames{Names: b, Whole: x.Whole})
	}
	return answer(m, nil)
}

func (h *handler) HandOver(ctx context.Context, _ *connect.Request[varvev1.DNSProxyHandOverRequest]) (*connect.Response[varvev1.DNSProxyHandOverResponse], error) {
	return answer(&varvev1.DNSProxyHandOverResponse{}, h.proxy.HandOver(ctx))
}

func (h *handler) Learn(ctx context.Context, r *connect.Request[varvev1.DNSProxyLearnRequest]) (*connect.Response[varvev1.DNSProxyLearnResponse], error) {
	l := link.Answer{Endpoint: r.Msg.Endpoint, Name: r.Msg.Name, Chain: r.Msg.Chain, TTLSeconds: r.Msg.TtlSeconds}
	for _, b := range r.Msg.Addresses {
		a, ok := netip.AddrFromSlice(b)
		if !ok {
			return nil, connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("an address of %d bytes", len(b)))
		}
		l.Addresses = append(l.Addresses, a)
	}
	if len(l.Addresses) != len(l.TTLSeconds) {
		return nil, connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("%d addresses have %d TTLs", len(l.Addresses), len(l.TTLSeconds)))
	}
	return answer(&varvev1.DNSProxyLearnResponse{}, h.proxy.Learn(ctx, l))
}

func (h *handler) Repair(ctx context.Context, r *connect.Request[varvev1.DNSProxyRepairRequest]) (*connect.Response[varvev1.DNSProxyRepairResponse], error) {
	compare := h.proxy.Repair
	if r.Msg.DryRun {
		compare = h.proxy.Verify
	}
	n, told, err := compare(ctx)
	m := &varvev1.DNSProxyRepairResponse{Differed: uint64(n)}
	for _, d := range told {
		m.Differences = append(m.Differences, &varvev1.DNSProxyDifference{
			Endpoint: d.Endpoint, Address: d.Addr.AsSlice(), Have: rowProto(d.Have), Want: rowProto(d.Want),
		})
	}
	return answer(m, err)
}

func rowProto(v *abi.FQDNValue) *varvev1.DNSProxyRow {
	if v == nil {
		return nil
	}
	out := new(varvev1.DNSProxyRow)
	for i := range v.Class {
		out.Pairs = append(out.Pairs, &varvev1.DNSProxyPair{Class: v.Class[i], ExpiresSeconds: v.ExpiresSeconds[i]})
	}
	return out
}

func rowOf(m *varvev1.DNSProxyRow) *abi.FQDNValue {
	if m == nil {
		return nil
	}
	v := new(abi.FQDNValue)
	for i, p := range m.Pairs[:min(len(m.Pairs), abi.FQDNPairs)] {
		v.Class[i], v.ExpiresSeconds[i] = p.Class, p.ExpiresSeconds
	}
	return v
}

var _ varvev1connect.DNSProxyServiceHandler = (*handler)(nil)
