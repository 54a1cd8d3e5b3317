package uifeature

import (
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/ui/uicmd"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve ui`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, uicmd.UI(c.Conn, c.Out))
}
