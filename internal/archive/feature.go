package archive

import (
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes lets the handlers of flows read the archived flows too.
func (Feature) Routes(a *feature.API) {
	store, _ := a.Find[FlowStore]()
	a.Use[*flows.ClusterRecords]().ArchivedFlows = FlowOpener(store)
}
