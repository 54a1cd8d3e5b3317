package hubble

import (
	"time"

	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/peer/peerconnect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds Hubble's services, if flows are recorded.
func (Feature) Routes(a *feature.API) {
	a.List(observerconnect.ObserverName, peerconnect.PeerName)
	a.HealthNames = append(a.HealthNames, HealthName)
	store := a.Use[*flows.Store]()
	if store == nil {
		return
	}
	config := Config{
		Cluster: a.Cluster,
		Node:    a.Node,
		Version: a.Info.Version,
		Started: time.Unix(0, a.Info.StartedUnixNS),
		Flows:   store,
		View:    a.Log.View,
		Log:     a.Log,
	}
	s := NewService(config, a.Use[*flows.Namer](), a.OtherNodes)
	s.Handle(a.Mux, a.Options)
	a.Provide(s)
}
