//go:build linux

package proxy

import (
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/projections"
)

// readingLag is how much older than their reading the packets of a connection usually are, at most.
const readingLag = 2 * time.Second

// takeReading adds what a connection has carried, and its stall, to the flow that has counted the connection.
func (x *MonitorEvents) takeReading(r datapath.Reading) {
	e := x.explainReading(&r)
	f, ok := e.Flow()
	if !ok || x.probes.isProbe(e, true) {
		return
	}
	x.describe(e, &f)
	f.Count = 0
	f.LastNS += int64(r.SinceBoot - e.SinceBoot)
	f.FirstNS = f.LastNS
	f.Volume = flows.Volume{Sent: flows.Amount(r.Sent), Received: flows.Amount(r.Received)}
	if r.StalledAt != 0 {
		f.Replies.Stalled = flows.Tally{Count: 1, LastNS: f.LastNS - int64(r.SinceBoot-r.StalledAt), Revision: f.LastRevision}
	}
	if r.Resumed { // like a late reply
		f.Replies.Answered = flows.Tally{Count: 1, LastNS: f.LastNS, Revision: f.LastRevision}
	}
	x.cfg.Recorded.AddReplies(&f, e.Ifindex)
}

// explainReading returns the event of a connection, with the endpoints that had its addresses when it sent the packets.
func (x *MonitorEvents) explainReading(r *datapath.Reading) *flows.ExplainedEvent {
	e := r.Opening
	e.SinceBoot = max(e.SinceBoot, r.SinceBoot-readingLag)
	explain := func(with *flows.Explainer, tables *projections.Tables) *flows.ExplainedEvent {
		if r.Opening.SrcPeer == 0 && tables != nil {
			e.SrcPeer, e.DstPeer = tables.PeerOf(e.Src), tables.PeerOf(e.Dst)
		}
		return with.Explain(e)
	}
	_, tables := x.cfg.InForce()
	now := explain(x.explainer, tables)
	return x.asOf(now.TimeNS, now, explain)
}
