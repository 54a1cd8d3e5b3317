package fsm

import (
	"iter"
	"maps"

	"github.com/varve-net/varve/fsm/vip"
)

func (v View) limits(x *Service) vip.Limits {
	return vip.LimitsIf(v.Corrected(CorrectionServiceLimits), x.Set)
}

// closedBy reports whether limits close a frontend. The service keeps its claim, so that no other one gets its clients.
func (f Frontend) closedBy(l vip.Limits) bool {
	return [...]bool{
		FrontendCluster:      l.NoClusterIP,
		FrontendLoadBalancer: l.NoLoadBalancer,
		FrontendExternal:     l.NoExternalIP,
		FrontendNode:         l.NoNodePort,
	}[f.Kind]
}

// noteServicesOfNodes marks the services that select nodes as changed, if the labels of a node differ from before.
func (s *State) noteServicesOfNodes(before, now *Node) {
	if !s.corrected(CorrectionServiceLimits) || (before != nil && maps.Equal(before.PeerLabels(), now.PeerLabels())) {
		return
	}
	for x := range s.servicesOfNodes() {
		if vip.LimitsOf(x.Set).Nodes != "" {
			s.noteService(x.Ref)
		}
	}
}

func (x *Service) dependsOnNodes() bool {
	return vip.LimitsOf(x.Set).Nodes != "" || x.Set.Annotations[vip.AnnotationForwardingMode] != ""
}

// servicesOfNodes yields the services that [Service.dependsOnNodes].
func (t *tables) servicesOfNodes() iter.Seq[*Service] {
	return func(yield func(*Service) bool) {
		tree(t.nodeServices).Scan(func(key string, _ struct{}) bool {
			x, _ := lookup(t.services, key)
			return yield(x)
		})
	}
}
