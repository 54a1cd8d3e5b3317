package flows

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/x/fanin"
	"github.com/varve-net/varve/verdict/finding"
)

// NameNode tells the client which node answers, and how many the cluster has.
func (s *GatherNodes) NameNode(h http.Header) {
	members := 0
	for n := range recorded.Members(s.Log.View()) {
		if !n.Left {
			members++
		}
	}
	h.Set(api.NodeHeader, s.Node)
	h.Set(api.NodesHeader, strconv.Itoa(members))
}

// GatherStream is a stream with the entries of all nodes, and its coverage.
type GatherStream[T any] struct {
	// Merge has no Sources, State and Live, which Run sets.
	fanin.Merge[T]
	Period *varvev1.FlowPeriod
	// Read sends the entries of a node. other is nil for this node.
	Read         func(ctx context.Context, other *fanout.Node, part fanin.Part, send func(T) error) error
	SendCoverage func(*varvev1.Coverage) error
	WithGaps     bool // as in ObserveRequest

	mu    sync.Mutex
	nodes map[string]*varvev1.NodeCoverage
}

// Note changes what the coverage says about a node.
func (c *GatherStream[T]) Note(node string, change func(*varvev1.NodeCoverage)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes[node] == nil {
		c.nodes[node] = &varvev1.NodeCoverage{Node: node}
	}
	change(c.nodes[node])
}

func (c *GatherStream[T]) coverage(s *GatherNodes) *varvev1.Coverage {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := &varvev1.Coverage{ToUnixNs: cmp.Or(c.Period.ToUnixNs, s.Records.Now().UnixNano())}
	oldest := out.ToUnixNs
	for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
		n := proto.CloneOf(c.nodes[name])
		n.Archived = n.Archived || (s.Records.OfClusterArchive && n.Problem == "")
		out.Nodes, out.Incomplete = append(out.Nodes, n), out.Incomplete || n.Problem != ""
		oldest = min(oldest, cmp.Or(n.RecordedFromUnixNs, oldest))
	}
	out.FromUnixNs = cmp.Or(c.Period.FromUnixNs, oldest)
	return out
}

// sources returns this node, and the other members of the cluster.
func (c *GatherStream[T]) sources(ctx context.Context, s *GatherNodes) []fanin.Source[T] {
	all := map[string]fanin.Source[T]{}
	for n := range recorded.Members(s.Log.View()) {
		if !n.Left && fanout.AsksAll(ctx) {
			all[n.Name] = fanin.Source[T]{Name: n.Name, Read: func(context.Context, fanin.Part, func(T) error) error { return s.errUnreachable() }}
		}
	}
	add := func(name string, other *fanout.Node) {
		all[name] = fanin.Source[T]{Name: name, Read: func(ctx context.Context, part fanin.Part, send func(T) error) error {
			return c.Read(ctx, other, part, send)
		}}
	}
	for _, o := range s.OtherNodes.Targets(ctx) {
		add(o.Name, new(o.ForQuery()))
	}
	add(s.Node, nil)
	return slices.SortedFunc(maps.Values(all), func(x, y fanin.Source[T]) int { return cmp.Compare(x.Name, y.Name) })
}

// Run sends the stream. A node that fails makes the coverage incomplete, unless it is the only one.
func (c *GatherStream[T]) Run(ctx context.Context, s *GatherNodes) error {
	if fanout.AsksAll(ctx) {
		s.Names(ctx) // it catches up with the leader
	}
	askedNS := s.Records.Now().UnixNano()
	c.nodes = map[string]*varvev1.NodeCoverage{}
	c.Sources = func() []fanin.Source[T] { return c.sources(ctx, s) }
	first, live := c.Sources(), false
	for _, source := range first {
		c.Note(source.Name, func(*varvev1.NodeCoverage) {})
	}
	c.Live = func() error {
		live = true
		covered := c.coverage(s)
		if c.WithGaps {
			if err := s.markGone(ctx, covered, askedNS, s.Former(ctx, c.Period)); err != nil {
				return err
			}
			covered.Doubts = finding.Encode(coverage.Gaps(covered)...)
		}
		return c.SendCoverage(covered)
	}
	c.State = func(node string, err error) error {
		ownBeforeLive := node == s.Node && !live
		if ownBeforeLive && (len(first)+len(c.Ended) == 1 || connect.CodeOf(err) == connect.CodeInvalidArgument) {
			return err
		}
		c.Note(node, func(n *varvev1.NodeCoverage) {
			n.Problem = ""
			if errors.Is(err, fanin.ErrLeft) {
				delete(c.nodes, node)
			} else if err != nil {
				n.Problem = fanout.Problem(err)
			}
		})
		if !live {
			return nil
		}
		return c.Live()
	}
	return apierr.FromStream(c.Merge.Run(ctx))
}

// NamingNode adds the headers of [GatherNodes.NameNode] to the answers of a handler.
func (s *GatherNodes) NamingNode(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.NameNode(w.Header())
		h.ServeHTTP(w, r)
	})
}
