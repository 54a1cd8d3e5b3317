package archive

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/log"
)

// ErrNoCopies is the answer of a voter that keeps no copies of flows, such as one of release 560ccace.
var ErrNoCopies = errors.New("keeps no copies of flows")

// stragglerWait is how long the other voters may still take when most have answered.
const stragglerWait = time.Second

// CopyHolder is a voter with its [FlowCopies].
type CopyHolder interface {
	// Nodes returns the nodes of which it has copies.
	Nodes(ctx context.Context) ([]string, error)
	// List and Get are as in [FlowStore].
	List(ctx context.Context, node string) (map[string]int64, error)
	Get(ctx context.Context, node, name string) ([]byte, error)
	// AddAfter is like [FlowStore.Add], but ignores the summary unless the copies reach afterNS.
	AddAfter(ctx context.Context, node string, afterNS int64, summary []byte) (FlowSpan, error)
}

// VoterFlows is the copies of all voters as one store (ADR 131). One voter that answers is enough.
// It is safe for concurrent use, but only one node may call Add.
type VoterFlows struct {
	Holders func() []CopyHolder
	// Own is the copies on this node, or nil if it does not vote.
	Own *FlowCopies

	endNS atomic.Int64 // that Add has returned
}

var _ FlowStore = (*VoterFlows)(nil)

// askHolders calls all holders at once. It returns their answers by their index, and an error only if there is none.
func askHolders[T any](ctx context.Context, holders []CopyHolder, call func(context.Context, CopyHolder) (T, error)) (map[int]T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		index  int
		answer T
		err    error
	}
	results := make(chan result)
	for i, h := range holders {
		go func() {
			answer, err := call(ctx, h)
			results <- result{i, answer, err}
		}()
	}
	answers, failed := map[int]T{}, ErrNoCopies
	for range holders {
		r := <-results
		if r.err != nil {
			if errors.Is(failed, ErrNoCopies) {
				failed = r.err
			}
			continue
		}
		answers[r.index] = r.answer
		if len(answers) == len(holders)/2+1 {
			defer time.AfterFunc(stragglerWait, cancel).Stop()
		}
	}
	if len(answers) == 0 {
		return nil, failed
	}
	return answers, nil
}

// Add implements [FlowStore]. If the only voters with the previous summary are gone, it returns an earlier end.
func (v *VoterFlows) Add(ctx context.Context, node string, summary []byte) (all FlowSpan, _ error) {
	spans, err := askHolders(ctx, v.Holders(), func(ctx context.Context, h CopyHolder) (FlowSpan, error) {
		return h.AddAfter(ctx, node, v.endNS.Load(), summary)
	})
	if err != nil {
		return all, err
	}
	for _, span := range spans {
		if span.FromNS != 0 && (all.FromNS == 0 || span.FromNS < all.FromNS) {
			all.FromNS = span.FromNS
		}
		all.ToNS = max(all.ToNS, span.ToNS)
	}
	v.endNS.Store(all.ToNS)
	return all, nil
}

// List implements [FlowStore].
func (v *VoterFlows) List(ctx context.Context, node string) (map[string]int64, error) {
	days, err := bestDays(ctx, v.Holders(), node)
	if errors.Is(err, ErrNoCopies) {
		return nil, nil
	}
	sizes := map[string]int64{}
	for _, o := range slices.Concat(days...) {
		sizes[o.name()] = o.size
	}
	return sizes, err
}

// bestDays returns, for each day, the objects of the holder that has most of it. Holders merge at different moments, so
// their objects of one day cannot be mixed.
func bestDays(ctx context.Context, holders []CopyHolder, node string) (days [][]flowObject, _ error) {
	lists, err := askHolders(ctx, holders, func(ctx context.Context, h CopyHolder) (map[string]int64, error) { return h.List(ctx, node) })
	best := map[int64][]flowObject{}
	for i := range holders {
		used, _ := sortFlows(lists[i])
		for _, objects := range groupBy(used, day) {
			number := objects[0].in(day)
			if hasMore(objects, best[number]) {
				best[number] = objects
			}
		}
	}
	for _, number := range slices.Sorted(maps.Keys(best)) {
		days = append(days, best[number])
	}
	return days, err
}

// hasMore compares two holders' objects of a day: by their end, and then by the time that they cover.
func hasMore(these, those []flowObject) bool {
	if spanOf(these).ToNS != spanOf(those).ToNS {
		return spanOf(these).ToNS > spanOf(those).ToNS
	}
	covered := func(objects []flowObject) (ns int64) {
		for _, o := range objects {
			ns += o.ToNS - o.FromNS
		}
		return ns
	}
	return covered(these) > covered(those)
}

// Get implements [FlowStore].
func (v *VoterFlows) Get(ctx context.Context, node, name string) ([]byte, error) {
	return getCopy(ctx, v.Holders(), node, name)
}

// getCopy returns a damaged object only if no holder has an intact one. It asks the next holder when one has failed or is slow.
func getCopy(ctx context.Context, holders []CopyHolder, node, name string) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		data []byte
		err  error
	}
	o, _ := parseFlowObject(name)
	results := make(chan result, len(holders))
	best := result{err: fs.ErrNotExist} // the reader then lists what the remaining holders have
	for asked, answered := 0, 0; answered < len(holders); {
		if asked < len(holders) {
			go func(h CopyHolder) {
				data, err := h.Get(ctx, node, name)
				results <- result{data, err}
			}(holders[asked])
			asked++
		}
		select {
		case <-time.After(stragglerWait / hurry):
		case r := <-results:
			answered++
			if r.err == nil && log.Checksum(r.data) == o.crc {
				return r.data, nil
			}
			if r.err == nil {
				best = r
			}
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return best.data, best.err
}
