package encryption

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve encrypt`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, Command(c.Conn, c.Out))
}
