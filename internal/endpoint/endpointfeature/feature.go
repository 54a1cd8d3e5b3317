package endpointfeature

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/endpoint/endpointapi"
	"github.com/varve-net/varve/internal/endpoint/endpointcmd"
	"github.com/varve-net/varve/internal/endpoint/workloadapi"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the services for endpoints, namespaces, identities and workloads.
func (Feature) Routes(a *feature.API) {
	manager, _ := a.Find[endpointapi.Endpoints]()
	endpoints := &endpointapi.Service{
		Node:      a.Node,
		Log:       a.Log,
		Projector: a.Projector,
		Endpoints: manager,
		States:    a.States,
		Guard:     a.Guard,
		Access:    a.Access,
		Members:   a.Members,
		Writer:    a.Writer,
	}
	if !a.Archive && a.Node != recorded.Node { // the nodes in their logs take no calls
		endpoints.OtherNodes = a.OtherNodes
	}
	a.Handle(varvev1connect.NewEndpointServiceHandler(endpoints, a.Options))
	a.Provide(endpoints)

	a.Handle(varvev1connect.NewNamespaceServiceHandler(&endpointapi.Namespaces{States: a.States, Writer: a.Writer}, a.Options))
	a.Handle(varvev1connect.NewIdentityServiceHandler(&endpointapi.Identities{States: a.States}, a.Options))
	a.Handle(varvev1connect.NewWorkloadServiceHandler(&workloadapi.Service{States: a.States}, a.Options))
}

// Commands adds `varve endpoint`, `varve namespace` and `varve identity`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionChange, endpointcmd.Endpoint(c.Conn, c.Out))
	c.Add(feature.SectionChange, endpointcmd.Namespace(c.Conn, c.Out))
	c.Add(feature.SectionLook, endpointcmd.Identity(c.Conn, c.Out))
}
