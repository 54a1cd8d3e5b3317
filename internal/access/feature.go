package access

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/access/accesscmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for certificates and tokens.
func (Feature) Routes(a *feature.API) {
	certificates := &CertificateService{Authority: a.CA, States: a.States, Writer: a.Writer, Issuer: a.Issuer}
	a.Handle(varvev1connect.NewCertificateServiceHandler(certificates, a.Options))
}

// Commands adds `varve token`, `varve certificate` and `varve context`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, TokenCommand(c.Conn, c.Out))
	c.Add(feature.SectionCluster, CertificateCommand(c.Conn, c.Out))
	c.Add(feature.SectionOther, accesscmd.Context(c.Conn, c.Out))
}
