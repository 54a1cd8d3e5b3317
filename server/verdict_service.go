package server

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// servicePrefix is the prefix of a service's name in a question.
const servicePrefix = "service:"

// servicePort is the service's port that a question is about.
type servicePort struct {
	service *fsm.Service
	port    *eventpb.ServicePort
}

// serviceOf returns the service that a question is about, or nil if it is not about a service.
func serviceOf(view fsm.View, req *varvev1.VerdictRequest) (*servicePort, error) {
	name, byName := strings.CutPrefix(req.To, servicePrefix)
	addr, err := netip.ParseAddr(req.To)
	if !byName && err != nil {
		return nil, nil
	}
	protocol, port, err := verdict.ParsePort(req.Port)
	if err != nil {
		return nil, invalid("%v", err)
	}
	if !byName {
		if x, p, ok := view.ServiceAt(addr.Unmap(), port, protocol); ok {
			return &servicePort{x, p}, nil
		}
		return nil, nil
	}
	namespace, name, qualified := strings.Cut(name, "/")
	if !qualified {
		namespace, name = endpoint.DefaultNamespace, namespace
	}
	x, ok := view.Service(fsm.ServiceRef{Namespace: namespace, Name: name})
	if !ok {
		return nil, notFound("to: service %s/%s does not exist; `varve service list` shows what does", namespace, name)
	}
	for _, p := range x.Set.Ports {
		if p.Port == uint32(port) && p.Protocol == uint32(protocol) {
			return &servicePort{x, p}, nil
		}
	}
	return nil, notFound("port: service %s has no port %s", x.Ref, req.Port)
}

// serviceVerdict returns the verdicts for all backends of a service that get new connections. Policies apply
// to backends, not to the service's address.
func (s policyService) serviceVerdict(
	ctx context.Context, c *viewAt, tables verdict.TablesOf, req *varvev1.VerdictRequest, through *servicePort, err error,
) (*connect.Response[varvev1.VerdictResponse], error) {
	if err != nil {
		return nil, err
	}
	var shown *varvev1.VerdictResponse
	about := &varvev1.VerdictService{Name: through.service.Ref.String(), Port: req.Port}
	seen := map[netip.AddrPort]bool{}
	var other error
	for l, b := range c.view.BackendsOf(through.service.Ref) {
		for _, p := range l.PortsOf(b) {
			at := netip.AddrPortFrom(b.Addr, p.Port)
			if !b.Usable() || p.Name != through.port.Name || uint32(p.Protocol) != through.port.Protocol || seen[at] {
				continue
			}
			seen[at] = true
			answer, err := s.verdict(ctx, c, tables, &varvev1.VerdictRequest{
				From: req.From, To: b.Addr.String(), Port: fmt.Sprintf("%d/%s", p.Port, strings.ToLower(policy.ProtocolName(p.Protocol))), Request: req.Request,
			})
			if connect.CodeOf(err) == connect.CodeInvalidArgument {
				other = err // the client has no address of the backend's family
				continue
			}
			if err != nil {
				return nil, err
			}
			about.Backends = append(about.Backends, &varvev1.VerdictBackend{Address: at.String(), Name: answer.To.Endpoint, Allowed: answer.Allowed})
			if shown == nil || shown.Allowed && !answer.Allowed {
				shown = answer
			}
		}
	}
	if shown == nil && other != nil {
		return nil, other
	}
	if shown == nil {
		return nil, failedPrecondition("service %s has no backend for port %s%s: connections are refused", through.service.Ref, req.Port, c.atSuffix())
	}
	shown.Service = about
	return connect.NewResponse(shown), nil
}
