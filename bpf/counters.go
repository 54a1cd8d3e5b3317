package bpf

import (
	"fmt"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// ReadCounters returns every counter that is not zero, sorted by reason, egress first, and
// those of audit mode last. It also returns the number of events that did not fit into the
// ring buffer.
func (o *Objects) ReadCounters() (counters []datapath.Counter, lostEvents uint64, err error) {
	sum := func(i uint32) (datapath.Counter, error) {
		var percpu []abi.CounterValue
		if err := o.Counters.Lookup(i, &percpu); err != nil {
			return datapath.Counter{}, fmt.Errorf("map counters: element %d: %w", i, err)
		}
		var c datapath.Counter
		for _, v := range percpu {
			c.Packets += v.Packets
			c.Bytes += v.Bytes
		}
		return c, nil
	}
	for r := abi.Reason(0); r < abi.ReasonCount; r++ {
		for _, d := range []abi.Direction{abi.Egress, abi.Ingress} {
			c, err := sum(abi.CounterIndex(r, d))
			if err != nil {
				return nil, 0, err
			}
			if c.Packets > 0 {
				c.Reason, c.Direction = r, d
				counters = append(counters, c)
			}
		}
	}
	for _, r := range []abi.Reason{abi.PolicyDefaultDeny, abi.PolicyDenied} {
		for _, d := range []abi.Direction{abi.Egress, abi.Ingress} {
			c, err := sum(abi.AuditedIndex(r, d))
			if err != nil {
				return nil, 0, err
			}
			if c.Packets > 0 {
				c.Reason, c.Direction, c.Audited = r, d, true
				counters = append(counters, c)
			}
		}
	}
	lost, err := sum(abi.CounterLostEvents)
	return counters, lost.Packets, err
}
