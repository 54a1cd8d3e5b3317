// Package hints suggests the nearest names for one that a state does not have. Each function returns the end of an error message,
// or "".
package hints

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/nearest"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Endpoints suggests endpoints.
func Endpoints(view fsm.View, ref fsm.EndpointRef) string {
	return nearest.Hint(ref.String(), nearest.Names(view.Endpoints(), func(e *fsm.Endpoint) string { return e.Ref.String() }))
}

// Policies suggests policies.
func Policies(view fsm.View, ref policy.Ref) string {
	return nearest.Hint(ref.String(), nearest.Names(view.Policies(), func(p *fsm.Policy) string { return p.Policy.Ref.String() }))
}

// Services suggests services, unless ref exists.
func Services(view fsm.View, ref fsm.ServiceRef) string {
	if _, ok := view.Service(ref); ok {
		return ""
	}
	return nearest.Hint(ref.String(), nearest.Names(view.Services(), func(x *fsm.Service) string { return x.Ref.String() }))
}

// Clusters suggests connected clusters.
func Clusters(view fsm.View, name string) string {
	return nearest.Hint(name, nearest.Names(view.RemoteClusters(), func(x *fsm.Cluster) string { return x.Name }))
}

// Nodes suggests nodes that have not left.
func Nodes(view fsm.View, name string) string {
	if _, ok := view.Node(name); ok { // it has left, so the name is right
		return ""
	}
	return nearest.Hint(name, func(yield func(string) bool) {
		for n := range view.Nodes() {
			if !n.Left && !yield(n.Name) {
				return
			}
		}
	})
}

// VIPConfigs suggests objects for load balancers, such as address pools.
func VIPConfigs(view fsm.View, ref *eventpb.EdgeRef) string {
	return nearest.Hint(vip.Name(ref), func(yield func(string) bool) {
		for _, kind := range vip.Kinds() {
			for o := range view.VIPConfigs(kind.Kind) {
				if !yield(o.String()) {
					return
				}
			}
		}
	})
}
