package flows

import (
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// showPause is the shortest time between two messages about progress.
const showPause = 250 * time.Millisecond

// meter adds up the progress of a question. It is safe for concurrent use.
type meter struct {
	show  func(*varvev1.FlowProgress) // may be nil
	nodes int

	mu        sync.Mutex
	nodesDone int
	flowsRead int
	shown     time.Time
}

func (m *meter) add(nodesDone, flowsRead int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodesDone += nodesDone
	m.flowsRead += flowsRead
	if m.show == nil || time.Since(m.shown) < showPause {
		return
	}
	m.shown = time.Now()
	m.show(&varvev1.FlowProgress{Nodes: uint32(m.nodes), NodesDone: uint32(m.nodesDone), FlowsRead: uint64(m.flowsRead)})
}
