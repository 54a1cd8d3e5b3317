package probe

import "sync"

// rounds counts the probes that were lost in a row. It is safe for concurrent use.
type rounds struct {
	mu     sync.Mutex
	probed []string // the names of what the last round has probed
	lost   int
	err    error // of the last round
}

// note adds the result of a round. It reports whether that makes the fault certain.
func (r *rounds) note(probed []string, err error) (failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probed, r.err = probed, err
	r.lost++
	if err == nil {
		r.lost = 0
	}
	return r.lost == lostRounds
}

// result returns an error only if the fault is certain.
func (r *rounds) result() (probed []string, lost int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lost >= lostRounds {
		err = r.err
	}
	return r.probed, r.lost, err
}
