package apierr

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in hints*.go suggests the nearest names for one that a state does not have. Each function returns the end of an error message,
// or "".

// EndpointHint suggests endpoints.
func EndpointHint(view fsm.View, ref fsm.EndpointRef) string {
	return phrase.Hint(ref.String(), phrase.Names(view.Endpoints(), func(e *fsm.Endpoint) string { return e.Ref.String() }))
}

// PolicyHint suggests policies.
func PolicyHint(view fsm.View, ref policy.Ref) string {
	return phrase.Hint(ref.String(), phrase.Names(view.Policies(), func(p *fsm.Policy) string { return p.Policy.Ref.String() }))
}

// ServiceHint suggests services, unless ref exists.
func ServiceHint(view fsm.View, ref fsm.ServiceRef) string {
	if _, ok := view.Service(ref); ok {
		return ""
	}
	return phrase.Hint(ref.String(), phrase.Names(view.Services(), func(x *fsm.Service) string { return x.Ref.String() }))
}

// ClusterHint suggests connected clusters.
func ClusterHint(view fsm.View, name string) string {
	return phrase.Hint(name, phrase.Names(view.RemoteClusters(), func(x *fsm.Cluster) string { return x.Name }))
}

// NodeHint suggests nodes that have not left.
func NodeHint(view fsm.View, name string) string {
	if _, ok := view.Node(name); ok { // it has left, so the name is right
		return ""
	}
	return phrase.Hint(name, func(yield func(string) bool) {
		for n := range view.Nodes() {
			if !n.Left && !yield(n.Name) {
				return
			}
		}
	})
}

// VIPConfigs suggests objects for load balancers, such as address pools.
func VIPConfigs(view fsm.View, ref *eventpb.EdgeRef) string {
	return phrase.Hint(vip.Name(ref), func(yield func(string) bool) {
		for _, kind := range vip.Kinds() {
			for o := range view.VIPConfigs(kind.Kind) {
				if !yield(o.String()) {
					return
				}
			}
		}
	})
}
