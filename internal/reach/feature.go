package reach

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds ReachService.
func (Feature) Routes(a *feature.API) {
	s := &Service{
		States:     a.States,
		Auditor:    a.Use[*audit.Auditor](),
		Records:    a.Use[*flows.ClusterRecords](),
		AllNodes:   a.Use[*flows.GatherNodes](),
		Undo:       a.Use[*audit.UndoService](),
		Signer:     a.Signer,
		TunnelPort: uint16(a.TunnelPort),
	}
	a.Handle(varvev1connect.NewReachServiceHandler(s, a.Options))
}

// Commands adds `varve audit reach` and `varve assertion`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("audit", command(c.Conn, c.Out))
	c.Add(feature.SectionChange, assertionCommand(c.Conn, c.Out))
}
