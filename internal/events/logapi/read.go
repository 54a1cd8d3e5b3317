package logapi

import (
	"cmp"
	"context"
	"math"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
)

// Read implements LogService.
func (s *Service) Read(ctx context.Context, req *connect.Request[varvev1.ReadRequest], stream *connect.ServerStream[varvev1.Record]) error {
	stream.ResponseHeader().Set(socket.TailHeader, "matches")
	keep, err := s.newFilter(req.Msg.Filter)
	if err != nil {
		return err
	}
	first, last, err := s.span(ctx, req.Msg, keep)
	if err != nil || first > last {
		return err
	}
	return apierr.FromStream(s.readMatches(ctx, first, last, keep, stream.Send))
}

// readMatches calls fn for the records of a range that a filter keeps.
func (s *Service) readMatches(
	ctx context.Context, first, last log.Revision, keep subscription.Filter, fn func(*varvev1.Record) error,
) (err error) {
	match := func(r log.Record) error {
		m, err := keep.Keep(ctx, r)
		if m == nil {
			return err
		}
		return fn(m)
	}
	h := s.Log.History()
	if h == nil {
		return s.Log.Read(ctx, first, last, match)
	}
	stored, _ := h.Last()
	if streams := keep.Streams(); streams != nil {
		err = h.ReadStreams(ctx, first, min(last, stored), streams, match)
	} else {
		err = h.ReadPresent(ctx, first, min(last, stored), match)
	}
	if err != nil || last <= stored {
		return err
	}
	return s.Log.Read(ctx, max(first, stored+1), last, match) // the disk hangs or is full
}

// span returns the first and last revision that a request asks for. If there are none, first is greater than
// last. It waits a moment for those that the node lacks, but other nodes have.
func (s *Service) span(ctx context.Context, req *varvev1.ReadRequest, keep subscription.Filter) (first, last log.Revision, err error) {
	if err := s.States.AwaitRevision(ctx, "last", log.Revision(req.Last)); err != nil {
		return 0, 0, err
	}
	// A reader may ask whether there is a new record.
	if err := s.States.AwaitRevision(ctx, "the revision before first", log.Revision(max(req.First, 1)-1)); err != nil {
		return 0, 0, err
	}
	err = s.whenFetched(ctx, func() (err error) {
		first, last, err = s.bounds(ctx, req)
		if err == nil && req.Tail > 0 {
			first, err = s.tailStart(ctx, first, last, req.Tail, keep)
		}
		if err != nil {
			return err
		}
		return s.checkFetched(first, last)
	})
	return first, last, err
}

// bounds is span without the tail, and without waiting for records that the node is fetching.
func (s *Service) bounds(ctx context.Context, req *varvev1.ReadRequest) (first, last log.Revision, err error) {
	first = cmp.Or(log.Revision(req.First), s.oldest())
	last = cmp.Or(log.Revision(req.Last), math.MaxUint64)
	if req.Since != "" {
		m, err := s.States.Moment(ctx, "since", req.Since)
		if err != nil {
			return 0, 0, err
		}
		first = max(first, m.Revision+1)
	}
	if req.Until != "" {
		m, err := s.States.Moment(ctx, "until", req.Until)
		if err != nil {
			return 0, 0, err
		}
		last = min(last, m.Revision)
	}
	head, _ := s.Log.Head() // after the moments, for which the node may have caught up
	return first, min(last, head), nil
}

// firstTailWindow is how many records tailStart reads at least.
const firstTailWindow = 256

// tailStart returns where the last n records of a range begin that a filter keeps. It reads backwards, in windows
// that double.
func (s *Service) tailStart(ctx context.Context, first, last log.Revision, n uint64, keep subscription.Filter) (log.Revision, error) {
	if first > last || n > uint64(last-first) {
		return first, nil
	}
	h := s.Log.History()
	if keep.All() && (h == nil || h.Exported().GetFilter() == "") {
		return last - log.Revision(n) + 1, nil
	}
	// A window ends after records that cannot be read, since those after them may be enough.
	edges := []log.Revision{s.Log.First()}
	if h != nil {
		for _, l := range slices.Concat(h.Awaited(), h.Lost()) {
			edges = append(edges, l.Last+1)
		}
	}
	start := last
	for size := log.Revision(max(n, firstTailWindow)); n > 0 && last >= max(first, 1); size = min(2*size, last) {
		from := max(first, last-min(last, size)+1)
		for _, edge := range edges {
			if edge <= last {
				from = max(from, edge)
			}
		}
		var found []log.Revision // the last n of the window
		err := s.readMatches(ctx, from, last, keep, func(r *varvev1.Record) error {
			if uint64(len(found)) == n {
				found = found[1:]
			}
			found = append(found, log.Revision(r.Revision))
			return nil
		})
		if err != nil {
			return 0, apierr.FromStream(err)
		}
		if len(found) > 0 {
			start = found[0]
		}
		n, last = n-uint64(len(found)), from-1
	}
	return start, nil
}
