package traffic

import (
	"context"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/log"
)

// selection says about which connections a timeline is. Each limit may be nil.
type selection struct {
	chosen *tenant.Limit // the request's namespaces
	reader *tenant.Limit
}

func selectionOf(req *varvev1.TimelineRequest) selection {
	s := selection{reader: convert.LimitOf(req.SeenBy)}
	if len(req.Namespaces) > 0 {
		s.chosen = tenant.Of(req.Namespaces...)
	}
	return s
}

func (s selection) isAll() bool { return s == selection{} }

func (s selection) hasOutage(l flows.Link, outage *flows.Outage) bool {
	clientsContent := outage.Request.Protocol != "" && outage.Side == abi.Egress
	return s.chosen.SeesFlow(l.From, l.To, false, outage.FromNS) && s.reader.SeesFlow(l.From, l.To, clientsContent, outage.FromNS)
}

// revisionsSeenBy returns a test for the revisions of a range. Foreign changes must not displace a reader's own.
func (s *Service) revisionsSeenBy(ctx context.Context, reader *tenant.Limit, first, last log.Revision) (func(log.Revision) bool, error) {
	if reader == nil || first > last {
		return func(log.Revision) bool { return true }, nil
	}
	own := map[log.Revision]bool{}
	err := s.Past.Log.Read(ctx, first, last, func(r log.Record) error {
		if reader.OwnsStream(string(log.PeekStream(r.Event)), r.TimeNS) {
			own[r.Revision] = true
		}
		return nil
	})
	return func(revision log.Revision) bool { return own[revision] }, err
}

// parts returns the amount of this node's traffic in n equal parts of a period.
func (s selection) parts(ctx context.Context, store *flows.Store, fromNS, toNS int64, n int) ([]flows.Slot, error) {
	if s.isAll() {
		return store.Slots(fromNS, toNS, n), nil
	}
	broken := map[flows.Link][]flows.Outage{}
	store.Outages(fromNS, toNS, func(l flows.Link, outage flows.Outage) {
		if outage.Broken() && s.hasOutage(l, &outage) {
			broken[l] = append(broken[l], outage)
		}
	})
	out := make([]flows.Slot, n)
	index := func(ns int64) int {
		return min(max(int(float64(ns-fromNS)/float64(toNS-fromNS)*float64(n)), 0), n-1)
	}
	err := store.ReadFast(ctx, fromNS, toNS, func(f *flows.Flow) error {
		countedAlready := f.Request.Protocol != "" && f.Verdict != flows.Dropped // with its connection
		if countedAlready || !s.chosen.SeesFlow(f.SrcName, f.DstName, false, f.FirstNS) || !flows.SeenBy(s.reader, f) {
			return nil
		}
		spread(out[index(f.FirstNS):index(f.LastNS)+1], f, broken[f.Link()])
		return nil
	}, nil)
	return out, err
}

// spread adds a flow to the parts that it spans, evenly. broken are the outages of its link after it had worked.
func spread(parts []flows.Slot, f *flows.Flow, broken []flows.Outage) {
	isBroken := slices.ContainsFunc(broken, func(o flows.Outage) bool {
		return o.FromNS <= f.LastNS && f.FirstNS <= o.ToNS && o.Request.String() == f.Request.String()
	})
	left := f.Count
	for i := range parts {
		share := left / uint64(len(parts)-i)
		left -= share
		switch {
		case f.Verdict != flows.Dropped:
			parts[i].Allowed += share
		case isBroken:
			parts[i].Broken += share
		default:
			parts[i].Refused += share
		}
	}
}
