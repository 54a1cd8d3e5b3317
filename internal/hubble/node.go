package hubble

import (
	"context"

	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
)

// NewService returns the Service of a node. It sets the fields Names, RemoteNodes and CalledByNode of c.
func NewService(c Config, namer *flows.Namer, others fanout.Nodes) *Service {
	c.Names = func(ctx context.Context, fromNS int64, view fsm.View) (*flows.Names, error) {
		return namer.Names(ctx, c.Node, fromNS, view)
	}
	c.CalledByNode = func(ctx context.Context) bool { return !fanout.AsksAll(ctx) }
	c.RemoteNodes = func(ctx context.Context) (all []RemoteNode) {
		for _, o := range others.Targets(ctx) {
			all = append(all, RemoteNode{Name: o.Name, Client: observerconnect.NewObserverClient(o.HTTP, o.URL)})
		}
		return all
	}
	return &Service{Config: c}
}
