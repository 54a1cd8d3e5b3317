package upgrades

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve cluster upgrade` and `varve cluster corrections`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("cluster", Command(c.Conn, c.Out))
	c.AddBelow("cluster", CorrectionsCommand(c.Conn, c.Out))
}
