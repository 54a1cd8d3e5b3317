// Package traffic prepares the flow record of a node for people. It shows workloads instead
// of pods, and names instead of addresses, and it says since when a connection is refused.
package traffic

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
)

// EdgeStats holds the counts of an Edge.
type EdgeStats struct {
	Allowed, Audited uint64 // number of flows
	Refused          uint64 // number of packets, requests and DNS questions
	Reason           abi.Reason
	Side             abi.Direction // the side that refused last
	// SinceNS is when the refusals began, and WorkedNS the last time before that it was
	// allowed. 0: never.
	SinceNS, WorkedNS int64
	RefusedNS         int64 // the last refusal
	// Request is the refused request or name that Reason, Side and the times are about. Zero: they are about packets.
	Request flows.Request
	// LongerTime says that the counts include a flow that was summed up over a long time, and reaches out of the period.
	LongerTime bool

	transfers
	failures *failures // nil: no result is known
}

// countSlack is how far a flow may reach out of a period. A node sums up flows for five seconds.
const countSlack = int64(10 * time.Second)

// Map adds up the flows of a period. A flow between two nodes is in the records of both,
// and counts on the node of its source. A dropped flow is in only one of the records.
func Map(
	ctx context.Context, record *flows.Store, names *flows.Names, view fsm.View, fromNS, toNS int64,
) (map[flows.Edge]*EdgeStats, error) {
	lines := map[flows.Edge]*EdgeStats{}
	type row struct {
		flows.Key
		flows.Spread
	}
	ways := map[row]*EdgeStats{} // avoids resolving the same names for each block
	refused := map[flows.Link][]*EdgeStats{}
	lineOf := func(f *flows.Flow) *EdgeStats {
		way := flows.PortsOf(f)
		way.From, way.To = names.RowEnds(f)
		if lines[way] == nil {
			lines[way] = new(EdgeStats)
		}
		return lines[way]
	}
	err := record.ReadReplies(ctx, flows.ReplyQuery{FromNS: fromNS, ToNS: toNS}, func(f *flows.Flow) error {
		key := row{f.Key, f.Spread}
		key.Row, key.Request, key.Dialled = 0, flows.Request{}, flows.Dialled{}
		line, known := ways[key]
		if !known || f.DstName == "" { // an address may get another name
			if f.Verdict == flows.Dropped || !onOtherNode(view, f.SrcName, names.Node()) {
				line = lineOf(f)
			}
			ways[key] = line
		}
		if line != nil {
			line.addTransfer(f)
		} else if f.Replies.Stalled.Count > 0 { // the client's node may not have seen it
			lineOf(f).Stalled.Add(f.Replies.Stalled)
		}
		if line != nil && f.Replies != (flows.Replies{}) {
			line.failures = cmp.Or(line.failures, new(failures))
			line.failures.add(f, view)
		}
		if line != nil && (f.Request.Protocol == "" || f.Verdict == flows.Dropped) { // else its connection is counted already
			line.add(f)
			line.LongerTime = line.LongerTime || f.FirstNS < fromNS-countSlack || f.LastNS > toNS+countSlack
		}
		if f.Verdict == flows.Dropped {
			if link := f.Link(); !slices.Contains(refused[link], line) {
				refused[link] = append(refused[link], line)
			}
		}
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(lines, func(_ flows.Edge, l *EdgeStats) bool { return l.isIdle() })
	type subject struct {
		link    flows.Link
		request string
	}
	newest := map[subject]flows.Outage{}
	record.Outages(fromNS, toNS, func(l flows.Link, s flows.Outage) {
		if key := (subject{l, s.Request.String()}); s.FromNS >= newest[key].FromNS {
			newest[key] = s
		}
	})
	for key, s := range newest {
		// If several links become one way, use the times of the one that worked.
		for _, line := range refused[key.link] {
			if s.Broken() && line.WorkedNS == 0 || s.Broken() == (line.WorkedNS != 0) && s.FromNS < line.SinceNS {
				line.SinceNS, line.WorkedNS = s.FromNS, s.WorkedNS
				if s.Request != line.Request {
					line.Reason, line.Side, line.Request = s.Reason, s.Side, s.Request
				}
			}
		}
	}
	return lines, nil
}

func (l *EdgeStats) isIdle() bool {
	return l.Allowed+l.Refused+l.Failed().Count+l.Stalled.Count == 0 && !l.Volume.Known()
}

func (l *EdgeStats) add(f *flows.Flow) {
	switch f.Verdict {
	case flows.Dropped:
		if l.Refused == 0 {
			l.SinceNS = f.FirstNS
		}
		l.Refused += f.Count
		l.RefusedNS = max(l.RefusedNS, f.LastNS)
		l.Reason, l.Side, l.Request = f.Reason, f.Direction, f.RequestPattern()
	case flows.Audited:
		l.Audited += f.Count
		l.Allowed += f.Count
	default:
		l.Allowed += f.Count
	}
}

// onOtherNode reports whether a pod is on another node, which has the flow in its own record.
func onOtherNode(view fsm.View, pod, node string) bool {
	namespace, name, ok := strings.Cut(pod, "/")
	if !ok {
		return false
	}
	e, ok := view.Endpoint(fsm.EndpointRef{Namespace: namespace, Name: name})
	return ok && e.Node != node && node != recorded.Node
}

// Sample returns the newest flow of a way in a period. It prefers a broken one, then any
// dropped one, then one that its server has failed; these may be requests or DNS questions. It returns nil if there is none.
func Sample(
	ctx context.Context, record *flows.Store, names *flows.Names, way flows.Edge, fromNS, toNS int64,
) (found *flows.Flow, err error) {
	const allowed, failed, untracked, refused, broken = 0, 1, 2, 3, 4
	best := allowed
	err = record.ReadReplies(ctx, flows.ReplyQuery{FromNS: fromNS, ToNS: toNS}, func(f *flows.Flow) error {
		fails := f.Replies.Failed().LastNS > f.Replies.Answered.LastNS
		if best == failed && f.Dst == found.Dst && f.Replies.Answered.LastNS > found.LastNS && way.HasPortsOf(f) && names.Joins(f, way) {
			best = allowed
		}
		onlyLate := f.Count == 0 && (found != nil || !f.Volume.Known()) // else the line may have no other flow
		if !fails && (f.Request.Protocol != "" && f.Verdict != flows.Dropped || onlyLate) || !way.HasPortsOf(f) {
			return nil
		}
		if !names.Joins(f, way) {
			return nil
		}
		rank := allowed
		if record.Broken(f) {
			rank = broken
		} else if f.Untracked {
			rank = untracked
		} else if f.Verdict == flows.Dropped {
			rank = refused
		} else if fails {
			rank = failed
		}
		if rank >= best {
			copied := *f
			found, best = &copied, rank
		}
		return nil
	}, nil)
	return found, err
}

// maxKinds limits how many different requests [Requests] adds up for each verdict.
const maxKinds = 10_000

// Requests returns the requests or DNS questions on a way in a period, if policy checks them.
// Denied requests come first, then the most frequent ones. It returns at most limit
// requests.
func Requests(
	ctx context.Context, record *flows.Store, names *flows.Names, way flows.Edge, fromNS, toNS int64, limit int,
) ([]*flows.Flow, error) {
	type kind struct {
		flows.Request
		flows.Verdict
	}
	kinds, count := map[kind]*flows.Flow{}, map[flows.Verdict]int{}
	err := record.ReadFinest(ctx, fromNS, toNS, func(f *flows.Flow) error {
		if f.Request.Protocol == "" || !way.HasPortsOf(f) {
			return nil
		}
		if !names.Joins(f, way) {
			return nil
		}
		key := kind{f.RequestPattern(), f.Verdict}
		key.Query = 0 // it is not shown
		sum := kinds[key]
		if sum == nil {
			if count[f.Verdict]++; count[f.Verdict] > maxKinds {
				return nil
			}
			copied := *f
			kinds[key] = &copied
			return nil
		}
		sum.Count += f.Count
		sum.LatencyNS += f.LatencyNS
		if f.LastNS > sum.LastNS { // the sum has the pods and the revision of its newest flow
			sum.Key, sum.LastNS, sum.LastRevision = f.Key, f.LastNS, f.LastRevision
			sum.Spread = f.Spread
		}
		return nil
	}, nil)
	all := slices.SortedFunc(maps.Values(kinds), func(a, b *flows.Flow) int {
		denied := func(f *flows.Flow) int {
			if f.Verdict == flows.Dropped {
				return 0
			}
			return 1
		}
		return cmp.Or(cmp.Compare(denied(a), denied(b)), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Request.String(), b.Request.String()))
	})
	return all[:min(len(all), limit)], err
}
