package backup

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve log backup`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("log", Command(c.Conn, c.Out))
}
