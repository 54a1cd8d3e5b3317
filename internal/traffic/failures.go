package traffic

import (
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

const dnsPort = 53

// failures follows what servers have done with the allowed connections of an edge.
type failures struct {
	failed, answered flows.Tally
	// failing has the time of the last failure for each server that has not answered since.
	failing map[netip.Addr]int64
}

// add takes the next flow. It leaves out pods that are gone.
func (x *failures) add(f *flows.Flow, view fsm.View) {
	r := &f.Replies
	x.answered.Add(r.Answered)
	failed := r.Failed()
	if f.Protocol == policy.ProtoUDP && f.Port != dnsPort && x.answered.Count == 0 { // a datagram may need no reply
		failed = r.Refused
	}
	x.failed.Add(failed)
	if r.Answered.LastNS > max(failed.LastNS, x.failing[f.Dst]) {
		delete(x.failing, f.Dst)
		return
	}
	if failed.Count == 0 {
		return
	}
	if _, lives := view.Endpoint(fsm.ParseEndpointRef(f.DstName)); f.DstName != "" && !lives {
		return
	}
	if x.failing == nil {
		x.failing = map[netip.Addr]int64{}
	}
	x.failing[f.Dst] = failed.LastNS
}

// Failed returns the allowed connections that were refused or not answered, if the last one to some server was.
func (l *EdgeStats) Failed() flows.Tally {
	if l.failures == nil || len(l.failures.failing) == 0 {
		return flows.Tally{}
	}
	return l.failures.failed
}
