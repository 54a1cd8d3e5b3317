package reconcile

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for the datapath.
func (Feature) Routes(a *feature.API) {
	events, _ := a.Find[DatapathMonitor]()
	s := &DatapathService{
		Node:   a.Node,
		Kernel: a.Kernel,
		Events: events,
		States: a.States,
		Proxy:  a.Use[Proxy](),
	}
	a.Handle(varvev1connect.NewDatapathServiceHandler(s, a.Options))
}

// Commands adds `varve bpf`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, BPFCommand(c.Conn, c.Out))
}
