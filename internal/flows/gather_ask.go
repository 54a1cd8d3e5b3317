package flows

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
)

// The code in gather*.go answers a question from the flows of all nodes, and reports which nodes and times the answer covers.

// GatherNodes are the nodes whose flows make up an answer: this one, the other members, and those that have left.
type GatherNodes struct {
	Node       string
	Log        states.Source
	Members    *membership.Node // nil for an archive
	OtherNodes fanout.Nodes
	Records    *ClusterRecords

	activities activities
}

// maxAsked is how many nodes are asked at the same time.
const maxAsked = 256

// GatherAnswer is what one node contributes to an answer about the cluster.
type GatherAnswer interface {
	GetCoverage() *varvev1.NodeCoverage
}

// GatherQuery is a query that each node answers from its own flows.
type GatherQuery[T GatherAnswer] struct {
	Period   *varvev1.FlowPeriod // from [ClusterRecords.Period]
	ThisNode bool                // ask no other node
	// Streams says that Local holds little memory, but waits for the client. So it takes no turn from other questions.
	Streams bool
	// Local answers from a record that this process reads. The answer must have the record's coverage, and is
	// nil after an error.
	Local func(context.Context, *NodeRecord) (T, error)
	// Remote asks another node, whose handler does what Local does, with [ClusterRecords.Own].
	Remote func(context.Context, fanout.Node) (T, error)
	// Take gets the answers, one at a time and in any order.
	Take func(node string, answer T)
	// Progress, if set, is told how many nodes have answered or failed. It never runs beside Take.
	Progress func(done, all int)
	// Show, if set, gets the progress now and then, one call at a time.
	Show func(*varvev1.FlowProgress)
}

// Gather puts a question to all nodes, side by side, and says what their answers cover. A node may work as long as
// it needs, if it answers probes. One that fails makes the coverage incomplete. For it, and for nodes that have left,
// this node reads the archive. The error is that of ctx, or this node's own if it is the only source of flows.
func Gather[T GatherAnswer](ctx context.Context, s *GatherNodes, q GatherQuery[T]) (*varvev1.Coverage, error) {
	askedNS := s.Records.Now().UnixNano()
	progress := &meter{show: q.Show}
	reading := make(chan struct{}, MaxQueries) // other questions must not wait for all records of this one
	read := func(record *NodeRecord, err error) (none T, _ error) {
		if err != nil {
			return none, err
		}
		reading <- struct{}{}
		defer func() { <-reading }()
		if q.Streams {
			return q.Local(ctx, record)
		}
		done, err := AwaitTurn(ctx)
		if err != nil {
			return none, err
		}
		defer done()
		record.Progress = func(flows int) { progress.add(0, flows) }
		return q.Local(ctx, record)
	}
	asks, former := map[string]func() (T, error){}, map[string]int64{}
	var others []fanout.Node
	if !q.ThisNode {
		for _, name := range s.Names(ctx) {
			asks[name] = func() (none T, err error) { return none, s.errUnreachable() }
		}
		former = s.Former(ctx, q.Period)
		if s.OtherNodes != nil {
			others = s.OtherNodes()
		}
	}
	for _, o := range others {
		asks[o.Name] = func() (T, error) { return fanout.WhileAlive(ctx, o.ForQuery(), fanout.ProbeTimeout, q.Remote) }
	}
	for name, leftNS := range former {
		asks[name] = func() (T, error) { return read(s.Records.Archived(ctx, name, leftNS, q.Period)) }
	}
	var ownErr error
	if s.Node != "" || len(others) == 0 { // files may belong to no node
		asks[s.Node] = func() (answer T, _ error) {
			answer, ownErr = read(s.Records.Own(q.Period))
			return answer, ownErr
		}
	}

	out := &varvev1.Coverage{FromUnixNs: q.Period.GetFromUnixNs(), ToUnixNs: cmp.Or(q.Period.GetToUnixNs(), askedNS)}
	progress.nodes = len(asks)
	progress.add(0, 0)
	var mu sync.Mutex
	var done int
	var running errgroup.Group
	running.SetLimit(maxAsked)
	for _, name := range slices.Sorted(maps.Keys(asks)) {
		running.Go(func() error {
			answer, err := asks[name]()
			if err == nil && answer.GetCoverage() == nil {
				err = errors.New("its answer does not say which flows it covers")
			}
			if _, left := former[name]; err != nil && !left && s.Records.ArchivedFlows != nil {
				// If this fails too, the first error says enough.
				if record, err := s.Records.Archived(ctx, name, out.ToUnixNs, q.Period); err == nil && record.Coverage.Archived {
					answer, _ = read(record, nil) // the node's error is reported
				}
			}
			mu.Lock()
			defer mu.Unlock()
			covered := &varvev1.NodeCoverage{Node: name}
			if c := answer.GetCoverage(); c != nil {
				CopyCoverage(covered, c)
				covered.Archived = c.Archived || (s.Records.OfClusterArchive && c.RecordedFromUnixNs != 0)
				q.Take(name, answer)
			}
			done++
			if !errors.Is(err, ErrBeforePeriod) {
				out.Nodes = append(out.Nodes, covered)
				if err != nil {
					covered.Problem, out.Incomplete = fanout.Problem(err), true
				}
			}
			progress.add(1, 0)
			if q.Progress != nil {
				q.Progress(done, len(asks))
			}
			return ctx.Err()
		})
	}
	if err := running.Wait(); err != nil {
		return nil, apierr.FromStream(err)
	}
	noOtherSource := len(others) == 0 && (s.Records.Archive || len(out.Nodes) == 1)
	if ownErr != nil && noOtherSource {
		return nil, ownErr
	}
	slices.SortFunc(out.Nodes, func(a, b *varvev1.NodeCoverage) int { return cmp.Compare(a.Node, b.Node) })
	if out.FromUnixNs == 0 {
		out.FromUnixNs = out.ToUnixNs
		for _, n := range out.Nodes {
			out.FromUnixNs = min(out.FromUnixNs, cmp.Or(n.RecordedFromUnixNs, out.ToUnixNs))
		}
	}
	return out, apierr.FromStream(s.markGone(ctx, out, askedNS, former))
}

// CopyCoverage copies what a record says about itself.
func CopyCoverage(to, from *varvev1.NodeCoverage) {
	to.RecordedFromUnixNs, to.SummariesUntilUnixNs = from.RecordedFromUnixNs, from.SummariesUntilUnixNs
	to.Archived, to.Copied = from.Archived, from.Copied
	to.Gaps, to.ReportsStops = from.Gaps, from.ReportsStops
}

// Names returns the names of the cluster's nodes. It first tries to catch up with the leader, since a log that
// lags may lack a node.
func (s *GatherNodes) Names(ctx context.Context) (names []string) {
	if s.Members != nil {
		wait, cancel := context.WithTimeout(ctx, fanout.ReachTimeout)
		defer cancel()
		_ = s.Members.CatchUp(wait) // without a leader no node can join, and the nodes that are cut off are reported
	}
	for n := range recorded.Members(s.Log.View()) {
		if !n.Left {
			names = append(names, n.Name)
		}
	}
	return names
}

// errUnreachable is the problem of a node that this server cannot call.
func (s *GatherNodes) errUnreachable() error {
	if s.Records.Archive {
		return errors.New("its flows are not in these files; ask an agent, without --log")
	}
	return errors.New("this node knows no address of its agent")
}

// Former returns the nodes that have left the cluster but may have flows in a period, and when they left.
func (s *GatherNodes) Former(ctx context.Context, period *varvev1.FlowPeriod) map[string]int64 {
	former := map[string]int64{}
	for n := range recorded.Members(s.Log.View()) {
		if !n.Left || n.Name == s.Node {
			continue
		}
		// If the history has lost the event, its oldest one is the latest possible time.
		leftNS := s.Records.Now().UnixNano()
		if r, err := s.Records.Past.Record(ctx, max(n.Revision, s.Records.Past.Log.First())); err == nil {
			leftNS = r.TimeNS
		}
		if leftNS >= period.GetFromUnixNs() {
			former[n.Name] = leftNS
		}
	}
	return former
}
