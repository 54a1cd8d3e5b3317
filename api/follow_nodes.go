package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// followCompare is how often Follow asks whether another server is ahead.
	followCompare = 10 * time.Second
	// lateAnswer is how long it waits for the other servers before it connects, once one has answered.
	lateAnswer = time.Second
)

// followedNode is what a server has said about its log.
type followedNode struct {
	client      *Client
	name        string
	epoch, head uint64
}

// askNode reads a server's first mark, which comes at once.
func askNode(ctx context.Context, c *Client) (followedNode, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Log.Subscribe(ctx, connect.NewRequest(&varvev1.SubscribeRequest{Tail: new(uint64), Marks: true}))
	if err != nil {
		return followedNode{}, err
	}
	defer func() { cancel(); _ = stream.Close() }()
	if !stream.Receive() || stream.Msg().Mark == nil {
		return followedNode{}, cmp.Or(stream.Err(), fmt.Errorf("%s has sent no mark", c.address))
	}
	mark := stream.Msg().Mark
	return followedNode{client: c, name: stream.ResponseHeader().Get(NodeHeader), epoch: mark.Epoch, head: mark.Head}, nil
}

// askNodes asks all servers at once, and returns the answers in their order. After the first answer it waits at most
// for late. silent has the errors of the other servers. It ends Follow if all servers are too old.
func askNodes(ctx context.Context, servers []*Client, late time.Duration) (nodes []followedNode, silent error) {
	ctx, cancel := context.WithTimeout(ctx, followSilence)
	defer cancel()
	nodes, errs := make([]followedNode, len(servers)), make([]error, len(servers))
	var asking, waiting sync.WaitGroup
	for i, c := range servers {
		asking.Go(func() {
			nodes[i], errs[i] = askNode(ctx, c)
			if errs[i] != nil {
				if ctx.Err() != nil {
					errs[i] = fmt.Errorf("%s does not answer; check the network and that node's agent, or give another server", c.address)
				}
				c.transport.closeIdle() // its connection may be dead
				return
			}
			waiting.Go(func() { timing.Sleep(ctx, late); cancel() })
		})
	}
	asking.Wait()
	cancel()
	waiting.Wait()
	if !slices.ContainsFunc(errs, func(err error) bool { return !isOldAgent(err) }) {
		return nil, finalError{errors.Join(errs...)}
	}
	return slices.DeleteFunc(nodes, func(n followedNode) bool { return n.client == nil }), errors.Join(errs...)
}

// staysInItsEpoch reports whether a node of an older epoch than a position is not only behind: it has another record at
// the position, or it is still in that epoch when it has all records of its leader.
func (n followedNode) staysInItsEpoch(ctx context.Context, at Position) bool {
	ctx, cancel := context.WithTimeout(ctx, followSilence)
	defer cancel()
	if n.head >= at.Revision && len(at.Chain) > 0 {
		stream, err := n.client.Log.Subscribe(ctx,
			connect.NewRequest(&varvev1.SubscribeRequest{After: at.Revision, AfterChain: at.Chain, Marks: true}))
		if err == nil {
			stream.Receive()
			err = stream.Err()
			defer func() { cancel(); _ = stream.Close() }()
		}
		if connect.CodeOf(err) == connect.CodeFailedPrecondition {
			return true
		}
	}
	req := connect.NewRequest(&varvev1.StatusRequest{})
	req.Header().Set(LinearizableHeader, socket.Probe)
	status, err := n.client.Agent.Status(ctx, req)
	if err != nil {
		return connect.CodeOf(err) == connect.CodeFailedPrecondition // it belongs to no cluster, so it is never behind
	}
	return status.Msg.Epoch < at.Epoch
}

// awaitBetter returns why Follow should leave the node: another has a newer epoch, or records that this one has not
// got after followCompare.
func (n followedNode) awaitBetter(ctx context.Context, servers []*Client) error {
	if len(servers) == 1 {
		<-ctx.Done()
	}
	for due := uint64(0); timing.Sleep(ctx, followCompare); {
		nodes, _ := askNodes(ctx, servers, followSilence) // a node that fails is not in the list
		i := slices.IndexFunc(nodes, func(x followedNode) bool { return x.client == n.client })
		if (i >= 0 && nodes[i].head < due) || slices.ContainsFunc(nodes, func(x followedNode) bool { return x.epoch > n.epoch }) {
			return errors.New("another node has newer records")
		}
		for _, x := range nodes {
			if x.epoch == n.epoch {
				due = max(due, x.head)
			}
		}
	}
	return ctx.Err()
}
