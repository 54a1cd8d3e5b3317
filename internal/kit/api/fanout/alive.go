package fanout

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// probePause is the pause between two probes of a node that works on a question.
const probePause = time.Second

// ProbeTimeout is how long a node may take to answer a probe. Then it counts as hung.
const ProbeTimeout = 15 * time.Second

// ErrOldNode is the problem of a node that is older than the last release, or does not know a question.
var ErrOldNode = errors.New("its agent is too old for this question; upgrade it")

// Problem says, for people, why a node has given no answer.
func Problem(err error) string {
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return ErrOldNode.Error()
	}
	if e := apierr.As(err); e != nil {
		return e.Message()
	}
	return err.Error()
}

// WhileAlive calls another node, and ends the call if the node leaves a probe unanswered for the time of patience.
func WhileAlive[T any](ctx context.Context, o Node, patience time.Duration, call func(context.Context, Node) (T, error)) (T, error) {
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
