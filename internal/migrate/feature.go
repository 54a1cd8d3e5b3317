package migrate

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve migrate`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionOther, Command(c.Conn, c.Out))
}
