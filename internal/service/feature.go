package service

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the API of Services.
func (Feature) Routes(a *feature.API) {
	s := &APIService{
		Log:         a.Log,
		States:      a.States,
		Writer:      a.Writer,
		Staged:      a.NewAppender(),
		Advertisers: a.Use[Advertisers](),
	}
	a.Handle(varvev1connect.NewServiceServiceHandler(s, a.Options))
}

// Commands adds `varve service`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionChange, Command(c.Conn, c.Out, c.Manifests))
}
