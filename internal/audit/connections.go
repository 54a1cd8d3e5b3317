package audit

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in connections*.go reads the connections of one client from the flow records, as evidence for `audit why`.

// ConnectionWaiter is an optional ability of server.Monitor. A recorder and an archive lack it, since they see no replies.
type ConnectionWaiter interface {
	// WithWaiting calls fn with the connections that have had no reply so far. Meanwhile the record gets no results.
	WithWaiting(ctx context.Context, fn func([]flows.Flow) error) error
}

// ConnectionReader reads this node's flows, and asks other nodes for theirs.
type ConnectionReader struct {
	Node       string
	Log        states.Source
	Records    *flows.ClusterRecords
	OtherNodes fanout.Nodes
	Waiter     ConnectionWaiter // may be nil
	Forwarder  ConnectionForwarder
	Reached    func() []*varvev1.ReachedNode // may be nil
	// Probe is as in feature.APIConfig. It may be nil.
	Probe func(ctx context.Context, nodes []string) []*varvev1.PathFault
}

const (
	// overdue is the age at which a connection without a reply counts as unanswered. Linux sends a SYN again after a second.
	overdue = 1200 * time.Millisecond
	// pollPause is the time between two looks at a younger one.
	pollPause = 25 * time.Millisecond
	// detailedPeriod is the longest period for which summaries never replace details.
	detailedPeriod = 10 * time.Minute
)

// Own answers a query from this node's record.
func (r *ConnectionReader) Own(ctx context.Context, q EvidenceQuery) (*EvidenceRecord, error) {
	if r.Records.Flows == nil {
		return nil, r.Records.ErrNoFlows()
	}
	c := NewCollector(q)
	c.Record.Node = r.Node
	_, c.Record.BeginsNS = r.Records.Begins()
	c.Record.LastFaults = r.lastFaults(q.FromNS)
	if q.ToNS != 0 || r.Waiter == nil {
		return &c.Record, r.read(ctx, c, q)
	}
	c.Record.Unreached = r.unreached()
	var probing sync.WaitGroup
	defer probing.Wait()
	if r.Probe != nil && slices.Contains(q.Probe, r.Node) {
		probing.Go(func() { c.Record.Faults = faultsOf(r.Probe(ctx, q.Probe[:min(len(q.Probe), maxAsked)])) })
	}
	clientIsNoPod := q.Pod == "" && !q.AllClients
	if clientIsNoPod && q.Patient {
		if err := r.addForwarded(ctx, c); err != nil {
			return nil, err
		}
	}
	for began, done := time.Now(), false; ; timing.Sleep(ctx, pollPause) {
		err := r.Waiter.WithWaiting(ctx, func(waiting []flows.Flow) error {
			done = !q.Patient || time.Since(began) >= overdue || !isUndecided(c, waiting, r.Log.View())
			if !done {
				return ctx.Err()
			}
			err := r.read(ctx, c, q)
			addWaiting(c, waiting)
			return err
		})
		if done || err != nil {
			return &c.Record, err
		}
	}
}

func isOverdue(f *flows.Flow) bool { return time.Since(time.Unix(0, f.LastNS)) >= overdue }

// isUndecided reports whether the oldest connection of a query without a reply may still get one.
func isUndecided(c *EvidenceCollector, waiting []flows.Flow, view fsm.View) bool {
	for i := range waiting {
		if c.IsAsked(&waiting[i]) || c.IsToNobody(&waiting[i], view) {
			return !isOverdue(&waiting[i])
		}
	}
	return false
}

func addWaiting(c *EvidenceCollector, waiting []flows.Flow) {
	for i := range waiting {
		if f := &waiting[i]; isOverdue(f) {
			c.Add(f)
		} else {
			c.Forget(f)
		}
	}
}

func (r *ConnectionReader) read(ctx context.Context, c *EvidenceCollector, q EvidenceQuery) error {
	toNS := cmp.Or(q.ToNS, r.Records.Now().UnixNano())
	flow := func(f *flows.Flow) error { c.Add(f); return nil }
	gap := func(g flows.Gap) error { c.Record.Gaps = append(c.Record.Gaps, g); return nil }
	if recordNS, allNS := r.Records.Begins(); max(q.FromNS, allNS) < recordNS { // only the archive has the beginning
		record, err := r.Records.Own(nil)
		if err != nil {
			return err
		}
		record.WithAllReplies()
		return record.Read(ctx, q.FromNS, toNS, flow, gap)
	}
	read := flows.ReplyQuery{FromNS: q.FromNS, ToNS: toNS, Client: c.MayBeClient, Fast: toNS-q.FromNS > int64(detailedPeriod), After: true}
	return r.Records.Flows.ReadReplies(ctx, read, flow, gap)
}

// unreached returns the nodes that answer neither the probes of their own address, nor those of an endpoint.
func (r *ConnectionReader) unreached() (nodes []string) {
	if r.Reached == nil {
		return nil
	}
	const certain = 2 // one probe may get lost by chance
	for _, n := range r.Reached() {
		lost := func(p *varvev1.Path) bool { return p.GetLost() >= certain }
		paths := []*varvev1.Path{n.Host, n.Endpoint}
		if slices.ContainsFunc(paths, lost) && !slices.ContainsFunc(paths, (*varvev1.Path).GetReached) {
			nodes = append(nodes, n.Node)
		}
	}
	return nodes
}

// lastFaults returns the last fault of each path, unless it has ended before a time.
func (r *ConnectionReader) lastFaults(sinceNS int64) (all []PathFault) {
	if r.Reached == nil {
		return nil
	}
	for _, n := range r.Reached() {
		if n.LastFault != "" && n.LastFaultUntilUnixNs >= sinceNS {
			fault := PathFault{Node: n.Node, Fault: n.LastFault, MTU: n.Mtu}
			fault.FromNS, fault.UntilNS = n.LastFaultFromUnixNs, n.LastFaultUntilUnixNs
			all = append(all, fault)
		}
	}
	return all
}
