package flowapi

import (
	"context"

	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/hubble"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/traffic"
)

// Hubble is the service for Hubble's clients.
func (s *Service) Hubble() *hubble.Service {
	return &hubble.Service{Config: hubble.Config{
		Cluster: s.Cluster, Node: s.Node, Version: s.Version, Started: s.Started, Flows: s.Flows, View: s.Log.View, Log: s.Log,
		Names: func(ctx context.Context, fromNS int64, view fsm.View) (*traffic.Names, error) {
			return s.Namer.Names(ctx, s.Node, fromNS, view)
		},
		CalledByNode: func(ctx context.Context) bool { return !fanout.AsksAll(ctx) },
		RemoteNodes: func(ctx context.Context) (all []hubble.RemoteNode) {
			for _, o := range s.OtherNodes.Targets(ctx) {
				all = append(all, hubble.RemoteNode{Name: o.Name, Client: observerconnect.NewObserverClient(o.HTTP, o.URL)})
			}
			return all
		},
	}}
}
