package bgp

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/service"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the function that says which nodes announce an address of a Service.
func (Feature) Provide(a *feature.API) {
	a.Provide(service.Advertisers(plan.Advertisers))
}

// Routes adds the service for sessions and routes. An archive and a recorder have no speaker.
func (Feature) Routes(a *feature.API) {
	speaker, _ := a.Find[SpeakerReporter]()
	s := &Service{Node: a.Node, Speaker: speaker, States: a.States}
	a.Handle(varvev1connect.NewBGPServiceHandler(s, a.Options))
}

// Commands adds `varve bgp`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, Command(c.Conn, c.Out))
}
