package backupfeature

import (
	"github.com/varve-net/varve/internal/backup/backupcmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve log backup`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("log", backupcmd.Backup(c.Conn, c.Out))
}
