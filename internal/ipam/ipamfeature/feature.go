package ipamfeature

import (
	"github.com/varve-net/varve/internal/ipam/ipamcmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve cluster pools`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("cluster", ipamcmd.Pools(c.Conn, c.Out))
}
