package nodes

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
)

const (
	// compareTimeout is the timeout for the comparison with one node.
	compareTimeout = 30 * time.Second
	// compareAtOnce is how many nodes are compared at the same time.
	compareAtOnce = 8
)

// Compare compares the log and state of every other node with this one. The log may grow meanwhile, so each
// node names the revision of its answer, and this node compares its own state at that revision.
func (s *ClusterService) Compare(ctx context.Context, _ *connect.Request[varvev1.CompareRequest]) (*connect.Response[varvev1.CompareResponse], error) {
	out := &varvev1.CompareResponse{Node: s.Node}
	g := new(errgroup.Group)
	g.SetLimit(compareAtOnce)
	for n := range recorded.Members(s.Log.View()) {
		if n.Left || n.ServerID == s.Members.Self {
			continue
		}
		c := &varvev1.ComparedNode{Name: n.Name}
		out.Nodes = append(out.Nodes, c)
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, compareTimeout)
			defer cancel()
			err := s.compare(ctx, n, c)
			switch {
			case err == nil:
			case c.Problem != "":
				c.DiffersSince = 0
				c.Problem += fmt.Sprintf("; it is not known since when: %v", err)
			default:
				c.Chain = nil // a problem beside a chain value is a difference
				c.Problem = fmt.Sprintf("cannot be compared: %v", err)
			}
			return nil
		})
	}
	_ = g.Wait() // errors are in the response, beside their node
	return connect.NewResponse(out), ctx.Err()
}

// compare compares one node, and writes the differences to c.
func (s *ClusterService) compare(ctx context.Context, n *fsm.Node, c *varvev1.ComparedNode) error {
	theirs, err := s.remoteState(ctx, n, 0, true)
	if err != nil {
		return err
	}
	c.Revision, c.Chain = theirs.Revision, theirs.Chain
	if err := s.Members.Await(ctx, log.Revision(theirs.Revision)); err != nil {
		return fmt.Errorf("it is at revision %d, which this node does not have: %w", theirs.Revision, err)
	}
	ours, err := s.States.Digests(ctx, theirs.Revision, true)
	if err != nil {
		return err
	}
	first := max(ours.FirstRevision, theirs.FirstRevision)
	if !bytes.Equal(ours.Chain, theirs.Chain) {
		c.DiffersSince, err = s.firstDifference(ctx, n, first, theirs.Revision, false)
		c.Problem = "has other events"
		return err
	}
	if c.Tables = differingTables(ours, theirs); len(c.Tables) == 0 {
		return nil
	}
	c.Problem = "has the same events, but another state"
	replayed, err := s.remoteState(ctx, n, theirs.Revision, true)
	if err != nil {
		return err
	}
	if len(differingTables(ours, replayed)) == 0 {
		c.Problem = "has the same events, but another state than its history gives; restart its agent, or let it join again"
		return nil
	}
	c.DiffersSince, err = s.firstDifference(ctx, n, first, theirs.Revision, true)
	return err
}

// firstDifference finds the first revision at which node n differs from this node. The two must differ at the revision last.
func (s *ClusterService) firstDifference(ctx context.Context, n *fsm.Node, first, last uint64, tables bool) (uint64, error) {
	var failed error
	i := sort.Search(int(last-first), func(i int) bool {
		if failed != nil {
			return true
		}
		at := first + uint64(i)
		ours, err := s.States.Digests(ctx, at, tables)
		if err == nil {
			var theirs *varvev1.StateAtResponse
			if theirs, err = s.remoteState(ctx, n, at, tables); err == nil {
				return !bytes.Equal(ours.Chain, theirs.Chain) || len(differingTables(ours, theirs)) > 0
			}
		}
		failed = err
		return true
	})
	return first + uint64(i), failed
}

// differingTables returns the names of the tables that differ. Tables that only one of the two versions has are
// not compared.
func differingTables(ours, theirs *varvev1.StateAtResponse) (names []string) {
	for name, hash := range ours.Tables {
		if other, ok := theirs.Tables[name]; ok && !bytes.Equal(hash, other) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (s *ClusterService) remoteState(ctx context.Context, n *fsm.Node, revision uint64, tables bool) (*varvev1.StateAtResponse, error) {
	r, err := s.Members.Peers.Node(n.ServerID).StateAt(ctx, connect.NewRequest(&varvev1.StateAtRequest{Revision: revision, Tables: tables}))
	if err != nil {
		return nil, err
	}
	return r.Msg, nil
}
