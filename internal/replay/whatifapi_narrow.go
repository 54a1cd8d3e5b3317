package replay

import (
	"context"
	"slices"

	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/tenant"
)

// narrow limits a question to the connections with an end in a reader's namespaces. The requests of foreign clients
// stay, since the reader's rules may refuse them.
func narrow(q *audit.NodeQuery, reader *tenant.Limit) {
	if reader == nil {
		return
	}
	q.Record = narrowRecord{q.Record, reader}
	q.Open = slices.DeleteFunc(q.Open, func(k flows.Key) bool { return !reader.SeesFlow(k.SrcName, k.DstName, false, q.ToNS) })
}

type narrowRecord struct {
	whole  flows.Recording
	reader *tenant.Limit
}

// Read implements [flows.Recording].
func (r narrowRecord) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	return r.whole.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		if !r.reader.SeesFlow(f.SrcName, f.DstName, false, f.FirstNS) {
			return nil
		}
		return flow(f)
	}, gap)
}
