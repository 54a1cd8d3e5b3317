package connectivity

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve connectivity`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionRun, Command(c.Out))
}
