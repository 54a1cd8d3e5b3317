package service

import (
	"context"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log/eventpb"
)

// Export implements ServiceService.
func (s *APIService) Export(ctx context.Context, req *connect.Request[varvev1.ExportServiceRequest]) (*connect.Response[varvev1.ExportServiceResponse], error) {
	view := s.Log.View()
	ref := fsm.ServiceRef{Namespace: req.Msg.Ref.GetNamespace(), Name: req.Msg.Ref.GetName()}
	old, exported := view.Export(ref)
	if view.Epoch() > 0 {
		return nil, apierr.FailedPrecondition("service %s: in this cluster, exports are managed in Kubernetes; create or delete a ServiceExport of this name there", ref)
	}
	resp := &varvev1.ExportServiceResponse{DnsName: dnsName(ref)}
	e := &eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{Ref: req.Msg.Ref, SinceUnixNs: time.Now().UnixNano()}}}
	if req.Msg.Withdraw {
		e.Payload = &eventpb.Event_ServiceUnexported{ServiceUnexported: &eventpb.ServiceUnexported{Ref: req.Msg.Ref}}
	} else if exported {
		resp.Revision = uint64(old.Revision)
		return connect.NewResponse(resp), nil
	} else if _, _, problem := clusterset.Describe(view, &fsm.Export{Ref: ref}); problem != "" {
		return nil, apierr.FailedPrecondition("service %s cannot be exported: %s%s", ref, problem, apierr.ServiceHint(view, ref))
	}
	r, err := s.Writer.Append(ctx, e)
	if err != nil {
		return nil, apierr.WithHint(err, apierr.ServiceHint(view, ref))
	}
	resp.Revision = uint64(r.Revision)
	return connect.NewResponse(resp), nil
}

func dnsName(ref fsm.ServiceRef) string {
	return ref.Name + "." + ref.Namespace + ".svc." + clusterset.Zone
}

// ListExported implements ServiceService.
func (s *APIService) ListExported(ctx context.Context, req *connect.Request[varvev1.ListExportedServicesRequest]) (*connect.Response[varvev1.ListExportedServicesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ListExportedServicesResponse{At: c.At}
	listed := map[fsm.ServiceRef]*varvev1.ExportedService{}
	add := func(ref fsm.ServiceRef) *varvev1.ExportedService {
		if listed[ref] == nil {
			listed[ref] = &varvev1.ExportedService{Namespace: ref.Namespace, Name: ref.Name, DnsName: dnsName(ref)}
			out.Services = append(out.Services, listed[ref])
		}
		return listed[ref]
	}
	for i := range clusterset.Imports(c.View) {
		x := add(i.Ref)
		for _, name := range i.Clusters {
			if name == "" {
				name = c.View.Cluster()
			}
			x.Clusters = append(x.Clusters, name)
		}
		for _, problem := range i.Conflicts {
			x.Problems = append(x.Problems, problem.Message)
		}
		if derived, ok := c.View.Service(fsm.ServiceRef{Namespace: i.Ref.Namespace, Name: i.Service.Ref.Name}); ok {
			of := serviceProto(c.View, derived)
			x.Addresses, x.Usable = of.Addresses, of.Usable
		}
	}
	for e := range c.View.Exports() {
		if e.Cluster != "" {
			continue
		}
		if said, _, problem := clusterset.Describe(c.View, e); said == nil {
			x := add(e.Ref)
			x.Problems = append(x.Problems, problem)
		}
	}
	return connect.NewResponse(out), nil
}
