package accessfeature

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/access/accesscmd"
	"github.com/varve-net/varve/internal/access/certificateapi"
	"github.com/varve-net/varve/internal/access/contextcmd"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for certificates and tokens.
func (Feature) Routes(a *feature.API) {
	certificates := &certificateapi.Service{Authority: a.Authority, States: a.States, Writer: a.Writer, Issuer: a.Issuer}
	a.Handle(varvev1connect.NewCertificateServiceHandler(certificates, a.Options))
}

// Commands adds `varve token`, `varve certificate` and `varve context`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, accesscmd.Token(c.Conn, c.Out))
	c.Add(feature.SectionCluster, accesscmd.Certificate(c.Conn, c.Out))
	c.Add(feature.SectionOther, contextcmd.Context(c.Conn, c.Out))
}
