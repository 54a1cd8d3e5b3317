package hubblefeature

import (
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/peer/peerconnect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/flows/flowapi"
	"github.com/varve-net/varve/internal/hubble"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds Hubble's services, if flows are recorded.
func (Feature) Routes(a *feature.API) {
	a.List(observerconnect.ObserverName, peerconnect.PeerName)
	a.HealthNames = append(a.HealthNames, hubble.HealthName)
	if a.Use[*flows.Store]() != nil {
		a.Use[*flowapi.Service]().Hubble().Handle(a.Mux, a.Options)
	}
}
