package port

import (
	"net/netip"
	"sync"
	"time"
)

// A handshake takes processor time. So a network may begin handshakesAtOnce handshakes, and after that
// handshakesPerSecond.
const (
	handshakesAtOnce    = 2000
	handshakesPerSecond = 100
	// maxBusy is how many networks are counted.
	maxBusy = 4096
)

// handshakes counts the handshakes of each network. The zero value is ready to use, and it is safe for
// concurrent use.
type handshakes struct {
	mu   sync.Mutex
	busy map[netip.Prefix]*budget
}

type budget struct {
	used float64 // how much of handshakesAtOnce is used up
	at   time.Time
	over bool // the limit was exceeded, and not all of the allowance has returned since
}

// allow counts another handshake, and returns whether it may begin. begins is true for the first refusal since the
// network had its whole allowance.
func (h *handshakes) allow(from netip.Prefix, now time.Time) (ok, begins bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.busy[from]
	if b == nil {
		if h.busy == nil || len(h.busy) == maxBusy {
			h.busy = map[netip.Prefix]*budget{}
		}
		b = &budget{at: now}
		h.busy[from] = b
	}
	b.used = max(0, b.used-now.Sub(b.at).Seconds()*handshakesPerSecond)
	b.at = now
	if b.used == 0 {
		b.over = false
	}
	if b.used+1 > handshakesAtOnce {
		begins, b.over = !b.over, true
		return false, begins
	}
	b.used++
	return true, false
}
