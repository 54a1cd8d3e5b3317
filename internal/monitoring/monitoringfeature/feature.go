package monitoringfeature

import (
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/monitoring/monitoringcmd"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve monitoring`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, monitoringcmd.Monitoring(c.Out))
}
