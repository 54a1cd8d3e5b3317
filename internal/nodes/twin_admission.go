package nodes

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// refuseFor is how long a sign of the original keeps another machine out. It is shorter than goneAfter.
	refuseFor = 20 * time.Second
	// probeAgain is the pause between probes for a refused machine, whose retries must not overload the original.
	probeAgain = time.Second
)

// caller is a machine that connects as a node, while the log has the recorded address for that node.
type caller struct {
	instance string
	from     netip.Addr
	recorded string
}

// occupant says who is at the recorded address of a caller's node.
type occupant int

const (
	nobody     occupant = iota // or a machine without the node's keys
	unclear                    // a server accepts the connection, but is too slow
	sameAgent                  // the caller itself
	otherAgent                 // another agent with the node's keys
)

// twinAdmission decides which machine may act as one node. It is safe for concurrent use.
type twinAdmission struct {
	mu       sync.Mutex
	admitted caller

	probing      sync.Mutex // guards the rest; the admitted machine never waits for it
	refused      caller
	probed, seen time.Time
}

// admit is as [TwinGuard.Admit].
func (a *twinAdmission) admit(c caller, probe func() occupant) (ok, replaces bool) {
	if twinHostOf(c.recorded) != c.from && !a.has(c) {
		a.probing.Lock()
		defer a.probing.Unlock()
		if !a.has(c) && a.refuses(c, probe) {
			return false, false
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.admitted
	a.admitted = c
	return true, last.instance != "" && last.instance != c.instance && last.from != c.from
}

func (a *twinAdmission) has(c caller) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.admitted == c
}

func (a *twinAdmission) refuses(c caller, probe func() occupant) bool {
	again := a.refused == c
	if again && time.Since(a.probed) < probeAgain {
		return true
	}
	switch found := probe(); {
	case found == otherAgent, found == unclear && !again: // a server that never answers must not keep a node out for good
		a.seen = time.Now()
	case found == sameAgent, time.Since(a.seen) >= refuseFor:
		a.refused = caller{}
		return false
	}
	a.refused = c
	a.probed = time.Now()
	return true
}
