package subscription

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// ErrNoLeader ends the subscriptions at a node that has lost its leader.
var ErrNoLeader = errors.New("this node has lost its leader, and may lack new records")

// checkEvery is how often a LeaderWatch calls Check.
const checkEvery = time.Second

// LeaderWatch tells a lost leader from an election. A node has one for all its subscribers, so that a subscriber who
// connects again does not wait again.
type LeaderWatch struct {
	// Check returns why the node may get no new records at this moment, or nil.
	Check func() error
	// Head returns the end of the node's log. A node whose log grows has lost nothing, whatever Check says.
	Head func() (log.Revision, log.Hash)
	// Patience is how long Check must fail without a break.
	Patience time.Duration

	lost atomic.Pointer[error]
}

// Run watches until ctx ends. It counts checks, not time, so that a process that was stopped gets the whole Patience.
func (w *LeaderWatch) Run(ctx context.Context) {
	var failing time.Duration
	var before log.Revision
	for range timing.Ticks(ctx, checkEvery) {
		head, _ := w.Head()
		cause := w.Check()
		failing += checkEvery
		if cause == nil || head != before {
			failing, before = 0, head
		}
		if failing <= w.Patience {
			w.lost.Store(nil)
			continue
		}
		err := fmt.Errorf("%w; use another node, or try again later: %s", ErrNoLeader, cause.Error())
		w.lost.Store(&err)
	}
}

// Err returns an error that wraps ErrNoLeader while the leader is lost, and nil otherwise.
func (w *LeaderWatch) Err() error {
	if err := w.lost.Load(); err != nil {
		return *err
	}
	return nil
}
