package flows

import (
	"context"

	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// MaxQueries is how many questions of this process evaluate a record at the same time.
const MaxQueries = 2

var turns = make(chan struct{}, MaxQueries)

// AwaitTurn waits until a question may evaluate a record, or until ctx ends. The caller must call done. Until then it
// must not wait for another question, also not on another node, since that one may wait for this node.
func AwaitTurn(ctx context.Context) (done func(), err error) {
	select {
	case turns <- struct{}{}:
		return func() { <-turns }, nil
	case <-ctx.Done():
		return nil, apierr.FromStream(ctx.Err())
	}
}
