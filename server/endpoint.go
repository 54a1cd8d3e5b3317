package server

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/ipsec"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func endpointRef(namespace, name string) (fsm.EndpointRef, error) {
	if name == "" {
		return fsm.EndpointRef{}, invalid("name: empty; name the endpoint")
	}
	return fsm.EndpointRef{Namespace: cmp.Or(namespace, endpoint.DefaultNamespace), Name: name}, nil
}

type endpointService struct{ *Server }

func (s endpointService) Add(ctx context.Context, req *connect.Request[varvev1.AddEndpointRequest]) (*connect.Response[varvev1.AddEndpointResponse], error) {
	before := s.Log.View()
	spec, err := endpointSpec(req.Msg)
	if err == nil {
		err = s.confirmIfRemote(ctx, fsm.EndpointRef{Namespace: cmp.Or(spec.Ref.Namespace, endpoint.DefaultNamespace), Name: spec.Ref.Name})
	}
	if err != nil {
		return nil, err
	}
	ref, created, err := s.Endpoints.Add(ctx, ActorFrom(ctx).Name, spec)
	if errors.Is(err, endpoint.ErrOtherBridge) && req.Msg.Attachment != nil {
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
func (s *Server) gateways(ep *varvev1.Endpoint) (out []string) {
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
			out = append(out, endpoint.Gateway(node.EndpointCIDRs[i]).String())
		}
	}
	return out
}

// endpointSpec converts a request. Package endpoint checks whether its values make sense.
func endpointSpec(req *varvev1.AddEndpointRequest) (endpoint.Spec, error) {
	spec := endpoint.Spec{
		Ref: fsm.EndpointRef{Namespace: req.Namespace, Name: req.Name}, Labels: req.Labels, ServiceAccount: req.ServiceAccount,
		Netns: req.Netns, ContainerInterface: req.ContainerInterface, MTU: req.Mtu, BigTCP: req.BigTcp, AuditMode: req.PolicyAuditMode,
		Attachment: attachment(req.Attachment), WorkloadUID: req.WorkloadUid, Adopt: req.Adopt, Routed: req.Routed,
		IngressBandwidth: req.IngressBandwidth, EgressBandwidth: req.EgressBandwidth,
	}
	for i, text := range req.Addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return spec, invalid("addresses[%d]: %q is not an address", i, text)
		}
		spec.Addresses = append(spec.Addresses, addr)
	}
	protocols := map[string]uint8{"": policy.ProtoTCP, "TCP": policy.ProtoTCP, "UDP": policy.ProtoUDP, "SCTP": policy.ProtoSCTP}
	for i, p := range req.NamedPorts {
		protocol, ok := protocols[strings.ToUpper(p.Protocol)]
		switch {
		case !ok:
			return spec, invalid("named_ports[%d].protocol: %q; give TCP, UDP or SCTP", i, p.Protocol)
		case p.Port > 65535:
			return spec, invalid("named_ports[%d].port: %d; give 1 to 65535", i, p.Port)
		}
		spec.NamedPorts = append(spec.NamedPorts, fsm.NamedPort{Name: p.Name, Protocol: protocol, Port: uint16(p.Port)})
	}
	return spec, nil
}

// endpointError converts an error of package endpoint to an API error with a code.
func endpointError(err error) error {
	if asConnect(err) != nil {
		return err
	}
	for _, known := range []struct {
		kind error
		code connect.Code
	}{
		{endpoint.ErrInvalid, connect.CodeInvalidArgument},
		{endpoint.ErrExists, connect.CodeAlreadyExists},
		{endpoint.ErrNotFound, connect.CodeNotFound},
		{endpoint.ErrNoAddress, connect.CodeResourceExhausted},
		{endpoint.ErrRefused, connect.CodeFailedPrecondition},
		{endpoint.ErrIncomplete, connect.CodeUnavailable},
	} {
		if errors.Is(err, known.kind) {
			return connect.NewError(known.code, err)
		}
	}
	return connect.NewError(connect.CodeInternal, err)
}

func (s endpointService) List(ctx context.Context, req *connect.Request[varvev1.ListEndpointsRequest]) (*connect.Response[varvev1.ListEndpointsResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	tables, err := c.tables(ctx)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListEndpointsResponse{Revision: uint64(c.view.Revision()), At: c.at}
	for ep := range c.view.Endpoints() {
		if req.Msg.Namespace == "" || ep.Ref.Namespace == req.Msg.Namespace {
			resp.Endpoints = append(resp.Endpoints, s.endpointProto(ep, tables, c.isCurrent()))
		}
	}
	return connect.NewResponse(resp), nil
}

func (s endpointService) Get(ctx context.Context, req *connect.Request[varvev1.GetEndpointRequest]) (*connect.Response[varvev1.GetEndpointResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	ep, ok := c.view.Endpoint(ref)
	if !ok {
		return nil, notFound("endpoint %s does not exist%s; `varve endpoint list` shows what does%s", ref, c.atSuffix(), nearEndpoints(c.view, ref))
	}
	tables, err := c.tables(ctx)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.GetEndpointResponse{Endpoint: s.endpointProto(ep, tables, c.isCurrent()), Revision: uint64(c.view.Revision()), At: c.at}
	if id, ok := c.view.Identity(ep.Identity); ok {
		resp.IdentityLabels = id.Labels.Strings()
	}
	return connect.NewResponse(resp), nil
}

func (s endpointService) SetLabels(ctx context.Context, req *connect.Request[varvev1.SetEndpointLabelsRequest]) (*connect.Response[varvev1.SetEndpointLabelsResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	if err := s.confirmUnlessLocal(ctx, ref); err != nil {
		return nil, err
	}
	if err := s.Endpoints.SetLabels(ctx, ActorFrom(ctx).Name, ref, req.Msg.Set, req.Msg.Remove); err != nil {
		return nil, endpointError(err)
	}
	ep, err := s.endpoint(ref)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.SetEndpointLabelsResponse{Endpoint: ep}), nil
}

func (s endpointService) Configure(ctx context.Context, req *connect.Request[varvev1.ConfigureEndpointRequest]) (*connect.Response[varvev1.ConfigureEndpointResponse], error) {
	ref, err := endpointRef(req.Msg.Namespace, req.Msg.Name)
	if err != nil {
		return nil, err
	}
	o := endpoint.Options{AuditMode: req.Msg.PolicyAuditMode}
	if choice := req.Msg.SockOps; choice != nil {
		if varvev1.SockOps_name[int32(*choice)] == "" {
			return nil, invalid("sock_ops: %d is not a valid value", *choice)
		}
		o.SockOps = new(eventpb.SockOps(*choice))
	}
	if o != (endpoint.Options{}) {
		if err := s.confirmUnlessLocal(ctx, ref); err != nil {
			return nil, err
		}
		if err := s.Endpoints.Configure(ctx, ActorFrom(ctx).Name, ref, o); err != nil {
			return nil, endpointError(err)
		}
	}
	ep, err := s.endpoint(ref)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ConfigureEndpointResponse{Endpoint: ep}), nil
}

func attachment(a *varvev1.Attachment) endpoint.Attachment {
	return endpoint.Attachment{Network: a.GetNetwork(), ContainerID: a.GetContainerId(), Interface: a.GetInterface()}
}

func (s endpointService) Collect(ctx context.Context, req *connect.Request[varvev1.CollectEndpointsRequest]) (*connect.Response[varvev1.CollectEndpointsResponse], error) {
	keep := make([]endpoint.Attachment, len(req.Msg.Keep))
	for i, a := range req.Msg.Keep {
		keep[i] = attachment(a)
	}
	deleted, err := s.Endpoints.Collect(ctx, ActorFrom(ctx).Name, req.Msg.Network, keep)
	if err != nil {
		return nil, endpointError(err)
	}
	resp := &varvev1.CollectEndpointsResponse{}
	for _, ref := range deleted {
		resp.Deleted = append(resp.Deleted, ref.String())
	}
	return connect.NewResponse(resp), nil
}

func (s endpointService) Delete(ctx context.Context, req *connect.Request[varvev1.DeleteEndpointRequest]) (*connect.Response[varvev1.DeleteEndpointResponse], error) {
	if a := req.Msg.Attachment; a != nil {
		deleted, err := s.Endpoints.Detach(ctx, ActorFrom(ctx).Name, attachment(a))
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
	deleted, err := s.Endpoints.Delete(ctx, ActorFrom(ctx).Name, ref)
	if err != nil {
		return nil, endpointError(err)
	}
	return connect.NewResponse(&varvev1.DeleteEndpointResponse{Deleted: deleted}), nil
}

func (s *Server) endpoint(ref fsm.EndpointRef) (*varvev1.Endpoint, error) {
	ep, ok := s.Log.View().Endpoint(ref)
	if !ok {
		return nil, notFound("endpoint %s was deleted meanwhile", ref)
	}
	return s.endpointProto(ep, s.Projector.Current(), true), nil
}

// endpointProto describes an endpoint. The state of a local endpoint is added only if present is set, since
// the past does not have it.
func (s *Server) endpointProto(ep *fsm.Endpoint, tables *projections.Tables, present bool) *varvev1.Endpoint {
	out := describeEndpoint(ep)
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

// describeEndpoint returns the description of an endpoint in the log.
func describeEndpoint(ep *fsm.Endpoint) *varvev1.Endpoint {
	out := &varvev1.Endpoint{
		Namespace: ep.Ref.Namespace, Name: ep.Ref.Name, Id: ep.ID, Identity: ep.Identity,
		Labels: maps.Clone(ep.Labels), ServiceAccount: ep.ServiceAccount,
		Mac: net.HardwareAddr(ep.MAC[:]).String(), Node: ep.Node, Netns: ep.Netns,
		HostInterface: ep.HostInterface, ContainerInterface: ep.ContainerInterface,
		Incarnation: ep.Incarnation, CreatedRevision: uint64(ep.Created), Revision: uint64(ep.Revision),
		Mtu: uint32(ep.MTU), BigTcp: ep.BigTCP, PolicyAuditMode: ep.AuditMode, Adopted: ep.Adopted, Routed: ep.Routed, SockOps: varvev1.SockOps(ep.SockOps),
		IngressBandwidth: ep.IngressBandwidth, EgressBandwidth: ep.EgressBandwidth,
	}
	if ep.IPv4.IsValid() {
		out.Ipv4 = ep.IPv4.String()
	}
	if ep.IPv6.IsValid() {
		out.Ipv6 = ep.IPv6.String()
	}
	if ep.ContainerID != "" {
		out.Attachment = &varvev1.Attachment{Network: ep.CNINetwork, ContainerId: ep.ContainerID, Interface: ep.ContainerInterface}
	}
	for _, p := range ep.NamedPorts {
		out.NamedPorts = append(out.NamedPorts, &varvev1.NamedPort{Name: p.Name, Protocol: projections.ProtocolText(p.Protocol), Port: uint32(p.Port)})
	}
	return out
}

type namespaceService struct{ *Server }

func (s namespaceService) Apply(ctx context.Context, req *connect.Request[varvev1.ApplyNamespaceRequest]) (*connect.Response[varvev1.ApplyNamespaceResponse], error) {
	if req.Msg.Name == "" {
		return nil, invalid("name: empty; name the namespace")
	}
	r, err := s.append(ctx, &eventpb.Event{
		RequestId: req.Msg.RequestId, ExpectedRevision: req.Msg.ExpectedRevision,
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: req.Msg.Name, Labels: req.Msg.Labels}},
	})
	if err != nil {
		return nil, err
	}
	if err := s.inForce(ctx, r.Revision); err != nil {
		return nil, err
	}
	view, err := s.viewAfter(ctx, r)
	if err != nil {
		return nil, err
	}
	for _, ns := range namespaces(view) {
		if ns.Name == req.Msg.Name {
			return connect.NewResponse(&varvev1.ApplyNamespaceResponse{Namespace: ns}), nil
		}
	}
	return nil, notFound("namespace %s was deleted meanwhile", req.Msg.Name)
}

func (s namespaceService) List(ctx context.Context, req *connect.Request[varvev1.ListNamespacesRequest]) (*connect.Response[varvev1.ListNamespacesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ListNamespacesResponse{Namespaces: namespaces(c.view), Revision: uint64(c.view.Revision()), At: c.at}), nil
}

// namespaces returns all namespaces: those that were applied, and those that only endpoints use.
func namespaces(view fsm.View) []*varvev1.Namespace {
	byName := map[string]*varvev1.Namespace{}
	for ns := range view.Namespaces() {
		byName[ns.Name] = &varvev1.Namespace{Name: ns.Name, Labels: maps.Clone(ns.Labels), Revision: uint64(ns.Revision)}
	}
	for ep := range view.Endpoints() {
		ns := byName[ep.Ref.Namespace]
		if ns == nil {
			ns = &varvev1.Namespace{Name: ep.Ref.Namespace}
			byName[ns.Name] = ns
		}
		ns.Endpoints++
	}
	out := make([]*varvev1.Namespace, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		out = append(out, byName[name])
	}
	return out
}

type identityService struct{ *Server }

func (s identityService) List(ctx context.Context, req *connect.Request[varvev1.ListIdentitiesRequest]) (*connect.Response[varvev1.ListIdentitiesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListIdentitiesResponse{Revision: uint64(c.view.Revision()), At: c.at}
	if req.Msg.Reserved {
		for id := abi.IdentityHost; id <= abi.IdentityWorldIPv6; id++ {
			resp.Identities = append(resp.Identities, &varvev1.Identity{Id: id, Labels: policy.ReservedLabels(id).Strings()})
		}
	}
	resp.Identities = append(resp.Identities, identities(c.view)...)
	return connect.NewResponse(resp), nil
}

// identities returns the identities of sets of labels.
func identities(view fsm.View) []*varvev1.Identity {
	var out []*varvev1.Identity
	for id := range view.Identities() {
		out = append(out, &varvev1.Identity{
			Id: id.ID, Labels: id.Labels.Strings(), Endpoints: uint32(id.Refs),
			Revision: uint64(id.Revision), Released: id.ReleasedRevision != 0,
		})
	}
	return out
}

type nodeService struct{ *Server }

func (s nodeService) List(ctx context.Context, req *connect.Request[varvev1.ListNodesRequest]) (*connect.Response[varvev1.ListNodesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ListNodesResponse{Nodes: nodes(c.view), Revision: uint64(c.view.Revision()), At: c.at}
	if s.Members == nil || req.Msg.At != "" {
		return connect.NewResponse(out), nil
	}
	now, err := clusterService{s.Server}.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return nil, err
	}
	for _, n := range out.Nodes {
		if i := slices.IndexFunc(now.Msg.Nodes, func(x *varvev1.ClusterNode) bool { return x.Name == n.Name }); i >= 0 {
			n.Now = now.Msg.Nodes[i]
		}
	}
	return connect.NewResponse(out), nil
}

// Encryption implements varvev1connect.NodeServiceHandler.
func (s nodeService) Encryption(ctx context.Context, req *connect.Request[varvev1.EncryptionRequest]) (*connect.Response[varvev1.EncryptionResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(req.Msg.Node, s.Node)
	pairs, ok := ipsec.Pairs(c.view, name)
	if !ok {
		return nil, notFound("node %.80q does not exist; see `varve node list`%s", name, nearNodes(c.view, name))
	}
	out := &varvev1.EncryptionResponse{Node: name, Revision: uint64(c.view.Revision()), At: c.at}
	for _, p := range pairs {
		out.Peers = append(out.Peers, &varvev1.EncryptedPeer{Node: p.Peer, Sends: uint32(p.Sends), Receives: uint32(p.Receives), SinceUnixNs: p.SinceNS, Problem: p.Problem})
	}
	return connect.NewResponse(out), nil
}

// nodes returns all nodes of the cluster, also those that have left.
func nodes(view fsm.View) []*varvev1.Node {
	endpoints := map[string]uint32{}
	for ep := range view.Endpoints() {
		endpoints[ep.Node]++
	}
	var out []*varvev1.Node
	for n := range view.Nodes() {
		node := &varvev1.Node{
			Name: n.Name, KubeApiserver: n.KubeAPIServer, Left: n.Left, Endpoints: endpoints[n.Name], Revision: uint64(n.Revision), Labels: n.AllLabels(),
		}
		for _, a := range n.Addresses {
			node.Addresses = append(node.Addresses, a.String())
		}
		for _, p := range n.EndpointCIDRs {
			node.EndpointCidrs = append(node.EndpointCidrs, p.String())
		}
		out = append(out, node)
	}
	return out
}
