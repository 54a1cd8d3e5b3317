//go:build linux

package status

import (
	"time"

	"github.com/varve-net/varve/internal/kit/probe"
)

// lastFault is the last fault of a path. It explains connections that have failed before a repair.
type lastFault struct {
	fault       probe.Fault
	from, until time.Time
}

// note takes a fault that probes have just shown.
func (f *lastFault) note(fault probe.Fault, now time.Time) {
	if faultWords[fault] == "" {
		return
	}
	if fault != f.fault || now.Sub(f.until) > 2*probeEvery {
		*f = lastFault{fault: fault, from: now}
	}
	f.until = now
}
