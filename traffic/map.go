package traffic

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Edge is a connection from one party to another on one port.
type Edge struct {
	From, To Party
	Protocol uint8
	Port     uint16
}

// PortText returns the port in the syntax of `varve audit why`: "5432/tcp".
func (w Edge) PortText() string { return PortText(w.Protocol, w.Port) }

// PortText returns a port in the syntax of the commands.
func PortText(protocol uint8, port uint16) string {
	return fmt.Sprintf("%d/%s", port, strings.ToLower(policy.ProtocolName(protocol)))
}

// EdgeStats holds the counts of an Edge.
type EdgeStats struct {
	Allowed, Audited uint64 // number of flows
	Refused          uint64 // number of packets
	Reason           abi.Reason
	Side             abi.Direction // the side that refused last
	// SinceNS is when the refusals began, and WorkedNS the last time before that it was
	// allowed. 0: never.
	SinceNS, WorkedNS int64
}

// Map adds up the flows of a period. A flow between two nodes is in the records of both,
// and counts on the node of its source. A dropped flow is in only one of the records.
func Map(ctx context.Context, record *flows.Store, names *Names, view fsm.View, fromNS, toNS int64) (map[Edge]*EdgeStats, error) {
	lines := map[Edge]*EdgeStats{}
	ways := map[flows.Key]*EdgeStats{} // avoids resolving the same names for each block
	err := record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		if f.Request.Protocol != "" {
			return nil // its connection is counted already
		}
		key := f.Key
		key.Row = 0
		line, known := ways[key]
		if !known {
			if f.Verdict == flows.Dropped || !onOtherNode(view, f.SrcName, names.node) {
				way := Edge{Protocol: f.Protocol, Port: f.Port}
				way.From, way.To = names.Ends(&f.Key)
				if line = lines[way]; line == nil {
					line = new(EdgeStats)
					lines[way] = line
				}
			}
			ways[key] = line
		}
		if line != nil {
			line.add(f)
		}
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	record.Outages(fromNS, toNS, func(l flows.Link, s flows.Outage) {
		way := Edge{Protocol: l.Protocol, Port: l.Port}
		way.From, way.To = names.LinkEnds(l)
		// If several links become one way, use the times of the one that worked.
		line := lines[way]
		if line == nil || line.Refused == 0 {
			return
		}
		if s.Broken() && line.WorkedNS == 0 || s.Broken() == (line.WorkedNS != 0) && s.FromNS < line.SinceNS {
			line.SinceNS, line.WorkedNS = s.FromNS, s.WorkedNS
		}
	})
	return lines, nil
}

func (l *EdgeStats) add(f *flows.Flow) {
	switch f.Verdict {
	case flows.Dropped:
		if l.Refused == 0 {
			l.SinceNS = f.FirstNS
		}
		l.Refused += f.Count
		l.Reason, l.Side = f.Reason, f.Direction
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
	return ok && e.Node != node
}

// Sample returns the newest flow of a way in a period. It prefers a dropped one. It returns
// nil if there is none.
func Sample(ctx context.Context, record *flows.Store, names *Names, way Edge, fromNS, toNS int64) (found *flows.Flow, err error) {
	err = record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		if f.Request.Protocol != "" || f.Protocol != way.Protocol || f.Port != way.Port || found != nil && found.Verdict == flows.Dropped && f.Verdict != flows.Dropped {
			return nil
		}
		if from, to := names.Ends(&f.Key); from.Name == way.From.Name && to.Name == way.To.Name {
			copied := *f
			found = &copied
		}
		return nil
	}, nil)
	return found, err
}

// Requests returns the requests on a way in a period, if policy checks requests there.
// Denied requests come first, then the most frequent ones. It returns at most limit
// requests.
func Requests(ctx context.Context, record *flows.Store, names *Names, way Edge, fromNS, toNS int64, limit int) ([]*flows.Flow, error) {
	type kind struct {
		flows.Request
		flows.Verdict
	}
	kinds := map[kind]*flows.Flow{}
	err := record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		if f.Request.Protocol == "" || f.Protocol != way.Protocol || f.Port != way.Port {
			return nil
		}
		if from, to := names.Ends(&f.Key); from.Name != way.From.Name || to.Name != way.To.Name {
			return nil
		}
		sum := kinds[kind{f.Request, f.Verdict}]
		if sum == nil {
			copied := *f
			kinds[kind{f.Request, f.Verdict}] = &copied
			return nil
		}
		sum.Count += f.Count
		sum.LatencyNS += f.LatencyNS
		sum.LastNS = max(sum.LastNS, f.LastNS)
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
