package audit

import (
	"context"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log"
)

// ConnectionForwarder is the part of server.Kernel that a Reader needs.
type ConnectionForwarder interface {
	// UnansweredForwards calls fn for each client that this node has forwarded to another machine, without a reply so far.
	UnansweredForwards(ctx context.Context, fn func(o datapath.Opening, idle time.Duration)) error
}

// addForwarded adds the connections of clients outside that end behind this node. Only the backend's node records them.
func (r *ConnectionReader) addForwarded(ctx context.Context, c *EvidenceCollector) error {
	view, now := r.Log.View(), time.Now()
	revisions := map[time.Duration]log.Revision{}
	return r.Forwarder.UnansweredForwards(ctx, func(o datapath.Opening, idle time.Duration) {
		ns := now.Add(-idle).UnixNano()
		f := flows.Flow{FirstNS: ns, LastNS: ns}
		f.Key = flows.Key{
			Src:         o.Src.Addr(),
			SrcIdentity: abi.IdentityWorld,
			Dst:         o.Dst.Addr(),
			Port:        o.Dst.Port(),
			Protocol:    o.Protocol,
			Verdict:     flows.Forwarded,
		}
		if !c.IsAsked(&f) {
			return
		}
		if e, ok := view.EndpointAt(f.Dst); ok {
			f.DstName = e.Ref.String()
		}
		if _, known := revisions[idle]; !known {
			moment, _ := r.Records.Past.Resolve(ctx, states.Stamp(ns)) // with revision 0 it is only counted
			revisions[idle] = moment.Revision
		}
		f.Replies.Unanswered = flows.Tally{Count: 1, LastNS: ns, Revision: revisions[idle]}
		c.Add(&f)
	})
}
