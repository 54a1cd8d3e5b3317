package dataplane

import "github.com/varve-net/varve/internal/model/datapath"

// Counter counts packets and bytes for one reason and direction, over all CPUs, since the
// maps were created.
type Counter = datapath.Counter

// Counters returns the counters that are not zero, sorted by reason, egress first. It also
// returns the number of events that were lost because the ring buffer was full.
func (d *Dataplane) Counters() (counters []Counter, lostEvents uint64, err error) {
	return d.objs.ReadCounters()
}
