package fsm

import (
	"maps"

	"github.com/varve-net/varve/internal/model/edge"
)

func (v View) limits(x *Service) edge.Limits {
	return edge.LimitsIf(v.Corrected(CorrectionServiceLimits), x.Set)
}

// closedBy reports whether limits close a frontend. The service keeps its claim, so that no other one gets its clients.
func (f Frontend) closedBy(l edge.Limits) bool {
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
	for x := range all(s.services) {
		if edge.LimitsOf(x.Set).Nodes != "" {
			s.noteService(x.Ref)
		}
	}
}
