package status

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for the agent's status.
func (Feature) Routes(a *feature.API) {
	names, _ := a.Find[AgentNames]()
	s := &AgentService{
		Node:       a.Node,
		Info:       a.Info,
		Votes:      a.CA != nil,
		Log:        a.Log,
		Projector:  a.Projector,
		Kernel:     a.Kernel,
		Names:      names,
		Flows:      a.Use[*flows.Store](),
		OtherNodes: a.OtherNodes,
		Drift:      a.Drift,
		StatusOnly: a.StatusOnly,
		Reached:    a.Reach,
		Page:       a.Page,
		HandlerFor: a.HandlerFor,
		Access:     a.Access,
		Local:      a.Checker.Local,
		States:     a.States,
		Checker:    a.Checker,
	}
	a.Handle(varvev1connect.NewAgentServiceHandler(s, a.Options))
}

// Commands adds `varve status`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionRun, Command(c.Conn, c.Out))
}
