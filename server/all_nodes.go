package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/flows"
)

const (
	// maxAsked is how many nodes are asked at the same time.
	maxAsked = 256
	// probePause is the pause between two probes of a node that works on a question.
	probePause = time.Second
	// probeTimeout is how long a node may take to answer a probe. Then it counts as hung.
	probeTimeout = 15 * time.Second
)

// nodeAnswer is what one node contributes to an answer about the cluster.
type nodeAnswer interface {
	GetCoverage() *varvev1.NodeCoverage
}

// clusterQuestion is a question that each node answers from its own flows.
type clusterQuestion[T nodeAnswer] struct {
	period   *varvev1.FlowPeriod // from [Server.flowPeriod]
	thisNode bool                // ask no other node
	// local answers from a record that this process reads. The answer must have the record's coverage, and is
	// nil after an error.
	local func(context.Context, *nodeRecord) (T, error)
	// remote asks another node, whose handler does what local does, with [Server.ownRecord].
	remote func(context.Context, OtherNode) (T, error)
	// take gets the answers, one at a time and in any order.
	take func(node string, answer T)
	// progress, if set, is told how many nodes have answered or failed. It never runs beside take.
	progress func(done, all int)
}

// askCluster puts a question to all nodes, side by side, and says what their answers cover. A node may work as long as
// it needs, if it answers probes. One that fails makes the coverage incomplete. For it, and for nodes that have left,
// this node reads the archive. The error is that of ctx, or this node's own if it is the only source of flows.
func askCluster[T nodeAnswer](ctx context.Context, s *Server, q clusterQuestion[T]) (*varvev1.Coverage, error) {
	reading := make(chan struct{}, runtime.GOMAXPROCS(0)) // limits the records that this process holds in memory
	read := func(record *nodeRecord, err error) (none T, _ error) {
		if err != nil {
			return none, err
		}
		reading <- struct{}{}
		defer func() { <-reading }()
		return q.local(ctx, record)
	}
	asks, former := map[string]func() (T, error){}, map[string]int64{}
	var others []OtherNode
	if !q.thisNode {
		for _, name := range s.memberNames(ctx) {
			asks[name] = func() (none T, err error) { return none, s.errUnreachable() }
		}
		former = s.formerNodes(ctx, q.period)
		if s.OtherNodes != nil {
			others = s.OtherNodes()
		}
	}
	for _, o := range others {
		asks[o.Name] = func() (T, error) { return whileAlive(ctx, o, probeTimeout, q.remote) }
	}
	for name, leftNS := range former {
		asks[name] = func() (T, error) { return read(s.archivedRecord(ctx, name, leftNS, q.period)) }
	}
	var ownErr error
	if s.Node != "" || len(others) == 0 { // files may belong to no node
		asks[s.Node] = func() (answer T, _ error) {
			answer, ownErr = read(s.ownRecord(q.period))
			return answer, ownErr
		}
	}

	out := &varvev1.Coverage{FromUnixNs: q.period.GetFromUnixNs(), ToUnixNs: cmp.Or(q.period.GetToUnixNs(), s.flowNow().UnixNano())}
	var mu sync.Mutex
	var done int
	var running errgroup.Group
	running.SetLimit(maxAsked)
	for _, name := range slices.Sorted(maps.Keys(asks)) {
		running.Go(func() error {
			answer, err := asks[name]()
			if err == nil && answer.GetCoverage() == nil {
				err = errOldNode
			}
			if _, left := former[name]; err != nil && !left && s.ArchivedFlows != nil {
				// If this fails too, the first error says enough.
				if record, err := s.archivedRecord(ctx, name, out.ToUnixNs, q.period); err == nil && record.coverage.Archived {
					answer, _ = read(record, nil)
				}
			}
			mu.Lock()
			defer mu.Unlock()
			covered := &varvev1.NodeCoverage{Node: name}
			if c := answer.GetCoverage(); c != nil {
				covered.RecordedFromUnixNs, covered.Gaps, covered.Archived = c.RecordedFromUnixNs, c.Gaps, c.Archived || s.flowsFromArchive()
				q.take(name, answer)
			}
			if done++; !errors.Is(err, errBeforePeriod) {
				if out.Nodes = append(out.Nodes, covered); err != nil {
					covered.Problem, out.Incomplete = nodeProblem(err), true
				}
			}
			if q.progress != nil {
				q.progress(done, len(asks))
			}
			return ctx.Err()
		})
	}
	if err := running.Wait(); err != nil {
		return nil, streamError(err)
	}
	if ownErr != nil && len(others) == 0 && (s.Archive || len(out.Nodes) == 1) {
		return nil, ownErr
	}
	slices.SortFunc(out.Nodes, func(a, b *varvev1.NodeCoverage) int { return cmp.Compare(a.Node, b.Node) })
	if out.FromUnixNs == 0 {
		out.FromUnixNs = out.ToUnixNs
		for _, n := range out.Nodes {
			out.FromUnixNs = min(out.FromUnixNs, cmp.Or(n.RecordedFromUnixNs, out.ToUnixNs))
		}
	}
	return out, nil
}

// memberNames returns the names of the cluster's nodes. It first tries to catch up with the leader, since a log that
// lags may lack a node.
func (s *Server) memberNames(ctx context.Context) (names []string) {
	if s.Members != nil {
		wait, cancel := context.WithTimeout(ctx, reachTimeout)
		defer cancel()
		_ = s.Members.catchUp(wait) // without a leader no node can join, and the nodes that are cut off are reported
	}
	for n := range s.Log.View().Nodes() {
		if !n.Left {
			names = append(names, n.Name)
		}
	}
	return names
}

// errOldNode is the problem of a node that does not know a question.
var errOldNode = errors.New("its agent is too old for this question; upgrade it")

// errUnreachable is the problem of a node that this server cannot call.
func (s *Server) errUnreachable() error {
	if s.Archive {
		return errors.New("its flows are not in these files; ask an agent, without --log")
	}
	return errors.New("this node knows no address of its agent")
}

// nodeProblem says, for people, why a node has given no answer.
func nodeProblem(err error) string {
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return errOldNode.Error()
	}
	if e := asConnect(err); e != nil {
		return e.Message()
	}
	return err.Error()
}

// whileAlive calls another node, and ends the call if the node leaves a probe unanswered for the time of patience.
func whileAlive[T any](ctx context.Context, o OtherNode, patience time.Duration, call func(context.Context, OtherNode) (T, error)) (T, error) {
	ctx, end := context.WithCancelCause(ctx)
	var probing sync.WaitGroup
	defer probing.Wait()
	defer end(nil)
	probing.Go(func() {
		peer := varvev1connect.NewPeerServiceClient(o.HTTP, o.URL)
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(probePause):
			}
			hung := time.AfterFunc(patience, func() { end(fmt.Errorf("it has been silent for %s", patience)) })
			_, _ = peer.InForce(ctx, connect.NewRequest(&varvev1.InForceRequest{Revision: 1})) // if the node is gone, the call fails too
			hung.Stop()
		}
	})
	answer, err := call(ctx, o)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return answer, err
}

// flowNow returns the present time of the flow record. For files it is their end.
func (s *Server) flowNow() time.Time {
	if s.Flows == nil {
		return s.Past.Now()
	}
	return s.Flows.Now()
}

// flowPeriod returns the period that the fields since and until of a request name.
func (s *Server) flowPeriod(since, until string) (*varvev1.FlowPeriod, error) {
	now := s.flowNow()
	from, err := flowTime("since", since, now, 0)
	if err != nil {
		return nil, err
	}
	to, err := flowTime("until", until, now, 0)
	if err != nil {
		return nil, err
	}
	if from > cmp.Or(to, now.UnixNano()) {
		return nil, s.errEmptyPeriod(until)
	}
	return &varvev1.FlowPeriod{FromUnixNs: from, ToUnixNs: to}, nil
}

// errEmptyPeriod says why a period begins after its end. until is the field of the request.
func (s *Server) errEmptyPeriod(until string) error {
	switch {
	case until != "":
		return invalid("since: is after until")
	case !s.Archive:
		return invalid("since: is in the future; choose an earlier time")
	case s.Flows == nil && s.OtherNodes == nil:
		return s.noFlows()
	}
	return invalid("since: is after the end of the flow record, %s; choose an earlier time", s.flowNow().UTC().Format(time.RFC3339))
}

// nodeRecord is a period of one node's flow record.
type nodeRecord struct {
	node         string
	fromNS, toNS int64
	source       audit.Recording
	// coverage says when the record begins. After a Read it also has the gaps.
	coverage *varvev1.NodeCoverage
}

var _ audit.Recording = (*nodeRecord)(nil)

// ownRecord returns a period of this node's flow record.
func (s *Server) ownRecord(period *varvev1.FlowPeriod) (*nodeRecord, error) {
	if s.Flows == nil {
		return nil, s.noFlows()
	}
	_, begins := ownFlows{s}.begins()
	return &nodeRecord{
		node:     s.Node,
		fromNS:   cmp.Or(period.GetFromUnixNs(), begins),
		toNS:     cmp.Or(period.GetToUnixNs(), s.Flows.Now().UnixNano()),
		source:   ownFlows{s},
		coverage: &varvev1.NodeCoverage{Node: s.Node, RecordedFromUnixNs: begins},
	}, nil
}

// Read implements [audit.Recording], and notes the gaps in the coverage. gap may be nil.
func (r *nodeRecord) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	r.coverage.Gaps = nil
	return r.source.Read(ctx, fromNS, toNS, flow, func(g flows.Gap) error {
		r.coverage.Gaps = append(r.coverage.Gaps, GapProto(g))
		if gap == nil {
			return nil
		}
		return gap(g)
	})
}
