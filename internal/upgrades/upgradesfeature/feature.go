package upgradesfeature

import (
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/upgrades/upgradecmd"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve cluster upgrade` and `varve cluster corrections`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("cluster", upgradecmd.Upgrade(c.Conn, c.Out))
	c.AddBelow("cluster", upgradecmd.Corrections(c.Conn, c.Out))
}
