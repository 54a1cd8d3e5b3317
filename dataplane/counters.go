package dataplane

import "github.com/varve-net/varve/bpf/datapath"

// Counters returns the counters that are not zero, sorted by reason, egress first. It also
// returns the number of events that were lost because the ring buffer was full.
func (d *Dataplane) Counters() (counters []datapath.Counter, lostEvents uint64, err error) {
	return d.objs.ReadCounters()
}
