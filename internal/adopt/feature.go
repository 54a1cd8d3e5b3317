package adopt

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/replay"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds AdoptionService.
func (Feature) Routes(a *feature.API) {
	s := &Service{WhatIf: a.Use[*replay.WhatIfService](), States: a.States, Writer: a.Writer}
	a.Handle(varvev1connect.NewAdoptionServiceHandler(s, a.Options))
}

// Commands adds `varve policy adopt`, `suggest` and `try`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("policy", adoptCommand(c.Conn, c.Out), suggestCommand(c.Conn, c.Out), tryCommand(c.Conn, c.Out))
}
