// Package catchup says how a node's copy of the log catches up with the leader's. Whoever decides a change from that
// copy, or finds that nothing needs to change, must catch up first.
package catchup

import (
	"context"
	"time"
)

// Timeout is how long a change or a linearizable read waits for a leader. It is as long as an append waits.
const Timeout = 10 * time.Second

// BeforeChange is the value of api.LinearizableHeader in a read from which the client computes a change. Such a read
// waits and fails like a change.
const BeforeChange = "before-change"

// Log is the optional ability of a log that is a copy, and so may be behind.
type Log interface {
	// CatchUp returns nil when the copy has every event that any node has acknowledged before the call. It tries until
	// ctx ends.
	CatchUp(ctx context.Context) error
}
