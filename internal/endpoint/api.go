package endpoint

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// The code in api*.go implements EndpointService, NamespaceService and IdentityService.

// Projector is the part of server.Projector that this package calls.
type Projector interface {
	Current() *projections.Tables
}

// LocalEndpoints is the part of server.Endpoints that this package calls.
type LocalEndpoints interface {
	Add(ctx context.Context, actor string, spec Spec) (ref fsm.EndpointRef, created bool, err error)
	SetLabels(ctx context.Context, actor string, ref fsm.EndpointRef, set map[string]string, remove []string) error
	Configure(ctx context.Context, actor string, ref fsm.EndpointRef, o Options) error
	Delete(ctx context.Context, actor string, ref fsm.EndpointRef) (deleted bool, err error)
	Detach(ctx context.Context, actor string, a Attachment) (deleted bool, err error)
	Collect(ctx context.Context, actor, network string, keep []Attachment) (deleted []fsm.EndpointRef, err error)
	State(ref fsm.EndpointRef) string
}

// Service implements EndpointService.
type Service struct {
	Node       string
	Log        states.Source
	Projector  Projector
	Endpoints  LocalEndpoints
	States     *states.Reader
	Guard      *middleware.Linearizer
	OtherNodes fanout.Nodes // nil: no change is forwarded
	Access     access.Authenticator
	Members    *membership.Node // nil for an archive
	Writer     *changes.Writer
}

func endpointRef(namespace, name string) (fsm.EndpointRef, error) {
	if name == "" {
		return fsm.EndpointRef{}, apierr.Invalid("name: empty; name the endpoint")
	}
	return fsm.EndpointRef{Namespace: cmp.Or(namespace, DefaultNamespace), Name: name}, nil
}

// Add implements EndpointService.
func (s *Service) Add(
	ctx context.Context, req *connect.Request[varvev1.AddEndpointRequest],
) (*connect.Response[varvev1.AddEndpointResponse], error) {
	before := s.Log.View()
	spec, err := endpointSpec(req.Msg)
	node, ok := before.Node(s.Node)
	encrypts := ok && node.Encryption != nil
	if err == nil && spec.Routed && encrypts {
		err = apierr.Invalid(
			"routed: node %s encrypts, but another network would carry this container's packets in clear text; connect it with varve", s.Node,
		)
	}
	if err == nil {
		err = s.confirmIfRemote(ctx, fsm.EndpointRef{Namespace: cmp.Or(spec.Ref.Namespace, DefaultNamespace), Name: spec.Ref.Name})
	}
	if err != nil {
		return nil, err
	}
	ref, created, err := s.Endpoints.Add(ctx, access.ActorFrom(ctx).Name, spec)
	if errors.Is(err, ErrOtherBridge) && req.Msg.Attachment != nil {
		// The runtime asks varve about every container. Those that varve should not connect must still start,
		// so this is no error.
		return connect.NewResponse(&varvev1.AddEndpointResponse{}), nil
	}
	if err != nil {
		return nil, endpointError(err)
	}
	ep, err := s.endpoint(ref)
	if err != nil {
		return nil, err
	}
	old, existed := before.Endpoint(ref)
	return connect.NewResponse(&varvev1.AddEndpointResponse{
		Endpoint: ep, Created: created, Changed: !created && existed && ep.Revision > uint64(old.Revision), Gateways: s.gateways(ep),
	}), nil
}

// gateways returns the gateways of a local endpoint: for each address family, the first address of the node's
// first range. They are the same for endpoints in ranges that were added later.
func (s *Service) gateways(ep *varvev1.Endpoint) (out []string) {
	node, ok := s.Log.View().Node(s.Node)
	if !ok {
		return nil
	}
	for _, text := range []string{ep.Ipv4, ep.Ipv6} {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			continue // the endpoint has no address of this family
		}
		if i := slices.IndexFunc(node.EndpointCIDRs, func(r netip.Prefix) bool { return r.Addr().Is4() == addr.Is4() }); i >= 0 {
			out = append(out, workload.Gateway(node.EndpointCIDRs[i]).String())
		}
	}
	return out
}

// endpointSpec converts a request. The manager checks whether its values make sense.
func endpointSpec(req *varvev1.AddEndpointRequest) (Spec, error) {
	spec := Spec{
		Ref: fsm.EndpointRef{Namespace: req.Namespace, Name: req.Name}, Labels: req.Labels, ServiceAccount: req.ServiceAccount,
		Netns: req.Netns, ContainerInterface: req.ContainerInterface, MTU: req.Mtu, BigTCP: req.BigTcp, AuditMode: req.PolicyAuditMode,
		Attachment: attachment(req.Attachment), WorkloadUID: req.WorkloadUid, Adopt: req.Adopt, Routed: req.Routed,
		IngressBandwidth: req.IngressBandwidth, EgressBandwidth: req.EgressBandwidth,
	}
	for i, text := range req.Addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return spec, apierr.Invalid("addresses[%d]: %q is not an address", i, text)
		}
		spec.Addresses = append(spec.Addresses, addr)
	}
	protocols := map[string]uint8{"": policy.ProtoTCP, "TCP": policy.ProtoTCP, "UDP": policy.ProtoUDP, "SCTP": policy.ProtoSCTP}
	for i, p := range req.NamedPorts {
		protocol, ok := protocols[strings.ToUpper(p.Protocol)]
		switch {
		case !ok:
			return spec, apierr.Invalid("named_ports[%d].protocol: %q; give TCP, UDP or SCTP", i, p.Protocol)
		case p.Port > 65535:
			return spec, apierr.Invalid("named_ports[%d].port: %d; give 1 to 65535", i, p.Port)
		}
		spec.NamedPorts = append(spec.NamedPorts, fsm.NamedPort{Name: p.Name, Protocol: protocol, Port: uint16(p.Port)})
	}
	var ports []*eventpb.HostPort
	for i, p := range req.HostPorts {
		protocol, ok := protocols[strings.ToUpper(p.Protocol)]
		if !ok {
			return spec, apierr.Invalid("host_ports[%d].protocol: %q; give TCP, UDP or SCTP", i, p.Protocol)
		}
		addr, err := netip.ParseAddr(p.Address)
		if err != nil && p.Address != "" {
			return spec, apierr.Invalid("host_ports[%d].address: %q is not an address", i, p.Address)
		}
		ports = append(ports, &eventpb.HostPort{
			Address:       addr.Unmap().AsSlice(),
			Protocol:      uint32(protocol),
			Port:          p.Port,
			ContainerPort: p.ContainerPort,
		})
	}
	var err error
	spec.HostPorts, err = fsm.ParseHostPorts(ports)
	if err != nil {
		return spec, apierr.Invalid("%v", err)
	}
	return spec, nil
}

// endpointError converts an error of the manager to an API error with a code.
func endpointError(err error) error {
	if apierr.As(err) != nil {
		return err
	}
	for _, known := range []struct {
		kind error
		code connect.Code
	}{
		{ErrInvalid, connect.CodeInvalidArgument},
		{ErrExists, connect.CodeAlreadyExists},
		{ErrNotFound, connect.CodeNotFound},
		{ErrNoAddress, connect.CodeResourceExhausted},
		{ErrRefused, connect.CodeFailedPrecondition},
		{ErrIncomplete, connect.CodeUnavailable},
	} {
		if errors.Is(err, known.kind) {
			return connect.NewError(known.code, err)
		}
	}
	return connect.NewError(connect.CodeInternal, err)
}

// List implements EndpointService.
func (s *Service) List(
	ctx context.Context, req *connect.Request[varvev1.ListEndpointsRequest],
) (*connect.Response[varvev1.ListEndpointsResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	tables, err := c.Tables(ctx)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListEndpointsResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for ep := range c.View.Endpoints() {
		if req.Msg.Namespace == "" || ep.Ref.Namespace == req.Msg.Namespace {
			resp.Endpoints = append(resp.Endpoints, s.endpointProto(ep, tables, c.IsCurrent()))
		}
	}
	return connect.NewResponse(resp), nil
}

// Get implements EndpointService.
func (s *Service) Get(
	ctx context.Context, req *connect.Request[varvev1.GetEndpointRequest],
) (*connect.Response[varvev1.GetEndpointResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	ep, ok := c.View.Endpoint(ref)
	if !ok {
		return nil, apierr.NotFound("endpoint %s does not exist%s; `varve endpoint list` shows what does%s",
			ref, c.AtSuffix(), apierr.EndpointHint(c.View, ref))
	}
	tables, err := c.Tables(ctx)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.GetEndpointResponse{Endpoint: s.endpointProto(ep, tables, c.IsCurrent()), Revision: uint64(c.View.Revision()), At: c.At}
	if id, ok := c.View.Identity(ep.Identity); ok {
		resp.IdentityLabels = id.Labels.Strings()
	}
	return connect.NewResponse(resp), nil
}

// SetLabels implements EndpointService.
func (s *Service) SetLabels(
	ctx context.Context, req *connect.Request[varvev1.SetEndpointLabelsRequest],
) (*connect.Response[varvev1.SetEndpointLabelsResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	local := func(author string) error { return s.Endpoints.SetLabels(ctx, author, ref, req.Msg.Set, req.Msg.Remove) }
	ep, err := change(ctx, s, ref, req, s.ifSeen(ref, req.Msg.SeenRevision, local), client.SetLabels)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.SetEndpointLabelsResponse{Endpoint: ep}), nil
}

// Configure implements EndpointService.
func (s *Service) Configure(
	ctx context.Context, req *connect.Request[varvev1.ConfigureEndpointRequest],
) (*connect.Response[varvev1.ConfigureEndpointResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	o := Options{AuditMode: req.Msg.PolicyAuditMode}
	if choice := req.Msg.SockOps; choice != nil {
		if varvev1.SockOps_name[int32(*choice)] == "" {
			return nil, apierr.Invalid("sock_ops: %d is not a valid value", *choice)
		}
		o.SockOps = new(eventpb.SockOps(*choice))
	}
	var ep *varvev1.Endpoint
	if o == (Options{}) {
		ep, err = s.endpoint(ref)
	} else {
		local := func(author string) error { return s.Endpoints.Configure(ctx, author, ref, o) }
		ep, err = change(ctx, s, ref, req, s.ifSeen(ref, req.Msg.SeenRevision, local), client.Configure)
	}
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ConfigureEndpointResponse{Endpoint: ep}), nil
}

func attachment(a *varvev1.Attachment) Attachment {
	return Attachment{Network: a.GetNetwork(), ContainerID: a.GetContainerId(), Interface: a.GetInterface()}
}

// Collect implements EndpointService.
func (s *Service) Collect(
	ctx context.Context, req *connect.Request[varvev1.CollectEndpointsRequest],
) (*connect.Response[varvev1.CollectEndpointsResponse], error) {
	keep := make([]Attachment, len(req.Msg.Keep))
	for i, a := range req.Msg.Keep {
		keep[i] = attachment(a)
	}
	deleted, err := s.Endpoints.Collect(ctx, access.ActorFrom(ctx).Name, req.Msg.Network, keep)
	if err != nil {
		return nil, endpointError(err)
	}
	resp := &varvev1.CollectEndpointsResponse{}
	for _, ref := range deleted {
		resp.Deleted = append(resp.Deleted, ref.String())
	}
	return connect.NewResponse(resp), nil
}

// Delete implements EndpointService.
func (s *Service) Delete(
	ctx context.Context, req *connect.Request[varvev1.DeleteEndpointRequest],
) (*connect.Response[varvev1.DeleteEndpointResponse], error) {
	if a := req.Msg.Attachment; a != nil {
		deleted, err := s.Endpoints.Detach(ctx, access.ActorFrom(ctx).Name, attachment(a))
		if err != nil {
			return nil, endpointError(err)
		}
		return connect.NewResponse(&varvev1.DeleteEndpointResponse{Deleted: deleted}), nil
	}
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	if err := s.confirmIfRemote(ctx, ref); err != nil {
		return nil, err
	}
	deleted, err := s.Endpoints.Delete(ctx, access.ActorFrom(ctx).Name, ref)
	if err != nil {
		return nil, endpointError(err)
	}
	return connect.NewResponse(&varvev1.DeleteEndpointResponse{Deleted: deleted}), nil
}

func (s *Service) endpoint(ref fsm.EndpointRef) (*varvev1.Endpoint, error) {
	ep, ok := s.Log.View().Endpoint(ref)
	if !ok {
		return nil, apierr.NotFound("endpoint %s was deleted meanwhile", ref)
	}
	return s.endpointProto(ep, s.Projector.Current(), true), nil
}

// endpointProto describes an endpoint. The state of a local endpoint is added only if present is set, since
// the past does not have it.
func (s *Service) endpointProto(ep *fsm.Endpoint, tables *projections.Tables, present bool) *varvev1.Endpoint {
	out := convert.Endpoint(ep)
	if ep.Node != s.Node {
		out.State = "remote"
		return out
	}
	if present {
		out.State = s.Endpoints.State(ep.Ref)
	}
	if tables != nil {
		if row, ok := tables.Endpoints.Get(projections.EndpointKey{ID: ep.ID}); ok {
			out.PolicyAuditMode = row.Value.Egress.Flags&abi.PolicyAudit != 0 // the node may be in audit mode
			out.EgressEnforced = row.Value.Egress.Flags&abi.PolicyEnforced != 0
			out.IngressEnforced = row.Value.Ingress.Flags&abi.PolicyEnforced != 0
		}
	}
	return out
}

// confirmIfRemote confirms the View if it has an endpoint on another node. That is no fact of this node.
func (s *Service) confirmIfRemote(ctx context.Context, ref fsm.EndpointRef) error {
	if ep, ok := s.Log.View().Endpoint(ref); !ok || ep.Node == s.Node {
		return nil
	}
	return s.Guard.ConfirmView(ctx)
}

// confirmUnlessLocal confirms the View unless it has an endpoint on this node.
func (s *Service) confirmUnlessLocal(ctx context.Context, ref fsm.EndpointRef) error {
	if ep, ok := s.Log.View().Endpoint(ref); ok && ep.Node == s.Node {
		return nil
	}
	return s.Guard.ConfirmView(ctx)
}
