package states

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/log"
)

// AwaitRevision lets the node catch up with its leader if it lacks a revision that a field of a request names. It waits for
// at most [catchup.Timeout], and then fails with "unavailable". After nil, the node has the revision, or the leader lacks it too.
func (r *Reader) AwaitRevision(ctx context.Context, field string, revision log.Revision) error {
	if r.CatchUp == nil || revision <= r.Past.Newest() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchup.Timeout)
	defer cancel()
	err := r.CatchUp(ctx)
	if head := r.Past.Newest(); err != nil && revision > head {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf(
			"%s: %d, but this node has only revision %d, and gets no later ones from a leader; try again, or at another node: %s",
			field, revision, head, apierr.Message(err)))
	}
	return nil
}
