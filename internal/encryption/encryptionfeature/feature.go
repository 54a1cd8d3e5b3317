package encryptionfeature

import (
	"github.com/varve-net/varve/internal/encryption/encryptcmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Commands adds `varve encrypt`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, encryptcmd.Encrypt(c.Conn, c.Out))
}
