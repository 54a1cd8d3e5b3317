package fsm

import "github.com/varve-net/varve/internal/model/edge"

// noteLBMode marks the services and backends as changed whose rows depend on the mode of a node, if that differs from
// before.
func (s *State) noteLBMode(before, now *Node) {
	was := ""
	if before != nil {
		was = before.LBMode
	}
	if was == now.LBMode {
		return
	}
	for x := range all(s.services) {
		if !edge.IsDirectMode(was) && !edge.IsDirectMode(now.LBMode) && x.Set.Annotations[edge.AnnotationForwardingMode] == "" {
			continue
		}
		s.noteService(x.Ref)
		if s.hinted(x.Ref) != (Hinted{}) {
			s.noteBackendsOf(x.Ref)
		}
	}
}
