package fanout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// ReachTimeout is how long a node may be silent before it counts as unreachable.
	ReachTimeout = 3 * time.Second
	// ForceTimeout is how long a reachable node may take until a revision is in force.
	ForceTimeout = 30 * time.Second
	// retryPause is the pause before another call of a node that starts, or does not know this node yet.
	retryPause = 50 * time.Millisecond
)

// AwaitInForce waits until a revision is in force on all reachable nodes. It returns the number of nodes that
// enforce it, and a list of those that do not.
func (n Nodes) AwaitInForce(ctx context.Context, revision log.Revision) (nodes uint32, behind []*varvev1.NodeBehind) {
	return n.await(ctx, revision, ForceTimeout)
}

func (n Nodes) await(ctx context.Context, revision log.Revision, patience time.Duration) (nodes uint32, behind []*varvev1.NodeBehind) {
	nodes = 1
	Ask(ctx, n, func(ctx context.Context, o Node) (struct{}, error) {
		return struct{}{}, inForceAt(ctx, varvev1connect.NewPeerServiceClient(o.HTTP, o.URL), revision, patience)
	}, func(node string, _ struct{}, err error) {
		if err == nil {
			nodes++
		} else {
			behind = append(behind, &varvev1.NodeBehind{Node: node, Reason: err.Error()})
		}
	})
	slices.SortFunc(behind, func(a, b *varvev1.NodeBehind) int { return cmp.Compare(a.Node, b.Node) })
	return nodes, behind
}

// Behind returns the nodes that have not confirmed a revision within ReachTimeout. One that is starting gets ForceTimeout.
func (n Nodes) Behind(ctx context.Context, revision log.Revision) []*varvev1.NodeBehind {
	_, behind := n.await(ctx, revision, ReachTimeout)
	return behind
}

// confirmTimeout is how long a question waits for a node to confirm a revision.
const confirmTimeout = time.Second

// Unconfirmed is a node that has not confirmed a revision.
type Unconfirmed struct {
	Name    string
	Answers bool // its agent runs, and can be reached
}

// Unconfirmed returns those of some other nodes that do not confirm a revision at once, sorted by name.
func (n Nodes) Unconfirmed(ctx context.Context, names []string, revision log.Revision) (all []Unconfirmed) {
	chosen := slices.DeleteFunc(slices.Clone(n.Targets(ctx)), func(o Node) bool { return !slices.Contains(names, o.Name) })
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	Ask(ctx, func() []Node { return chosen }, func(ctx context.Context, o Node) (answers bool, err error) {
		peer := varvev1connect.NewPeerServiceClient(o.HTTP, o.URL)
		if _, err := peer.InForce(ctx, connect.NewRequest(&varvev1.InForceRequest{Revision: 1})); err != nil {
			return false, err
		}
		_, err = peer.InForce(ctx, connect.NewRequest(&varvev1.InForceRequest{Revision: uint64(revision)}))
		return true, err
	}, func(node string, answers bool, err error) {
		if err != nil {
			all = append(all, Unconfirmed{node, answers})
		}
	})
	slices.SortFunc(all, func(a, b Unconfirmed) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// inForceAt waits until a revision is in force on another node. To find out whether the node is reachable, it
// first asks for revision 1, which is in force everywhere.
func inForceAt(ctx context.Context, node varvev1connect.PeerServiceClient, revision log.Revision, patience time.Duration) error {
	began := time.Now()
	wait := func(revision log.Revision, most time.Duration) error {
		for {
			err := askInForce(ctx, node, revision, min(most, patience-time.Since(began)))
			isStarting := errors.Is(err, errStarting)
			if isStarting {
				most, patience = ForceTimeout, ForceTimeout
			}
			mayAnswerSoon := isStarting || isUnknownNode(err)
			if !mayAnswerSoon || time.Since(began)+2*retryPause > patience || !timing.Sleep(ctx, retryPause) {
				return err
			}
		}
	}
	if err := wait(1, ReachTimeout); err != nil {
		return fmt.Errorf("cannot be reached: %w", err)
	}
	err := wait(revision, ForceTimeout)
	if connect.CodeOf(err) == connect.CodeDeadlineExceeded {
		waited := time.Since(began).Round(time.Second)
		return fmt.Errorf("does not enforce revision %d after %s; `varve node list` shows its revision", revision, waited)
	}
	return err
}

// errStarting is the error of a node whose cluster port is open before its API. That is also the case while it gets a vote.
var errStarting = errors.New("its agent accepts connections, but does not answer yet")

// askInForce calls twice if need be, since a node that pauses for a second loses its connections.
func askInForce(ctx context.Context, node varvev1connect.PeerServiceClient, revision log.Revision, most time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req := &varvev1.InForceRequest{Revision: uint64(revision)}
	_, err := node.InForce(ctx, connect.NewRequest(req))
	if connect.CodeOf(err) != connect.CodeUnavailable {
		return err
	}
	connected.Store(false)
	_, err = node.InForce(ctx, connect.NewRequest(req))
	if connect.CodeOf(err) == connect.CodeUnavailable && connected.Load() && !connect.IsWireError(err) {
		return errStarting
	}
	return err
}

// isUnknownNode returns whether a node refused the call because it does not know this node yet. This happens if
// one of the two has just joined.
func isUnknownNode(err error) bool {
	code := connect.CodeOf(err)
	return err != nil && (code == connect.CodePermissionDenied || code == connect.CodeUnauthenticated)
}
