package migratefeature

import (
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/migrate/migratecmd"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve migrate`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionOther, migratecmd.Migrate(c.Conn, c.Out))
}
