package raftlog

import (
	"sync/atomic"

	"github.com/varve-net/varve/fsm"
)

// Latest gives the newest state of a log to the parts that the log itself needs, such as the connections to
// other voters. Make it first, and give it to these parts and to Config.Latest.
type Latest struct{ log atomic.Pointer[Log] }

// View returns the newest state. It returns false until the log is open, and for a nil Latest.
func (s *Latest) View() (fsm.View, bool) {
	if s != nil {
		if l := s.log.Load(); l != nil {
			return l.View(), true
		}
	}
	return fsm.View{}, false
}
