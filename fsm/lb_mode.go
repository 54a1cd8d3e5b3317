package fsm

import "github.com/varve-net/varve/fsm/vip"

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
	services := all(s.services)
	if !vip.IsDirectMode(was) && !vip.IsDirectMode(now.LBMode) {
		services = s.servicesOfNodes()
	}
	for x := range services {
		s.noteService(x.Ref)
		if s.hinted(x.Ref) != (Hinted{}) {
			s.noteBackendsOf(x.Ref)
		}
	}
}
