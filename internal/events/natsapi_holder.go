package events

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// slice is how long the calls of a certificate work before one of them pauses for as long.
const slice = 5 * time.Millisecond

// holders has the certificates with open connections.
type holders struct {
	mu          sync.Mutex
	byID        map[string]*holder
	connections int

	// pausing is locked during a pause. So pauses never overlap, and all readers together get about one core.
	pausing sync.Mutex
}

// holder is what the connections of one certificate share.
type holder struct {
	all         *holders
	connections int           // guarded by all.mu
	calls       chan struct{} // has an element for each running call
	workNS      atomic.Int64  // since the last pause
	pausing     sync.Mutex    // only one call of a holder waits for all.pausing, so holders take turns
}

// add counts a connection. Unless it returns an error, the caller must call remove.
func (s *holders) add(id string) (*holder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byID[id]
	if h == nil {
		h = &holder{all: s, calls: make(chan struct{}, maxHolderCalls)}
	}
	if h.connections == maxHolderConnections {
		return nil, fmt.Errorf("certificate %s has %d connections to this node; close one, or use another node", id, maxHolderConnections)
	}
	if s.connections == maxConnections {
		return nil, fmt.Errorf("this node has %d NATS clients; use another node", maxConnections)
	}
	s.byID[id] = h
	s.connections++
	h.connections++
	return h, nil
}

func (s *holders) remove(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byID[id]
	s.connections--
	h.connections--
	if h.connections == 0 {
		delete(s.byID, id)
	}
}

// worked counts the time that a call took for an answer, and pauses if the holder has used its slice.
func (h *holder) worked(ctx context.Context, d time.Duration) {
	if h.workNS.Add(int64(d)) < int64(slice) {
		return
	}
	h.workNS.Add(-int64(slice))
	h.pausing.Lock()
	defer h.pausing.Unlock()
	h.all.pausing.Lock()
	defer h.all.pausing.Unlock()
	timing.Sleep(ctx, slice)
}
