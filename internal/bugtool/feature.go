package bugtool

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve bugtool`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, Command(c.Conn, c.Out, c.WriteFindings))
}
