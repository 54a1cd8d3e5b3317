package ipam

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve cluster pools`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("cluster", PoolsCommand(c.Conn, c.Out))
}
