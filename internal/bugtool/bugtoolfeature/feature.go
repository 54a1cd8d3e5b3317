package bugtoolfeature

import (
	"github.com/varve-net/varve/internal/bugtool/bugtoolcmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve bugtool`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, bugtoolcmd.Bugtool(c.Conn, c.Out, c.WriteFindings))
}
