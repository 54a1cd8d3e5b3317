package endpoint

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the services for endpoints, namespaces, identities and workloads.
func (Feature) Routes(a *feature.API) {
	manager, _ := a.Find[LocalEndpoints]()
	endpoints := &Service{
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

	a.Handle(varvev1connect.NewNamespaceServiceHandler(&NamespaceService{States: a.States, Writer: a.Writer}, a.Options))
	a.Handle(varvev1connect.NewIdentityServiceHandler(&IdentityService{States: a.States}, a.Options))
	a.Handle(varvev1connect.NewWorkloadServiceHandler(&WorkloadService{States: a.States}, a.Options))
}

// Commands adds `varve endpoint`, `varve namespace` and `varve identity`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionChange, Command(c.Conn, c.Out))
	c.Add(feature.SectionChange, NamespaceCommand(c.Conn, c.Out))
	c.Add(feature.SectionLook, IdentityCommand(c.Conn, c.Out))
}
