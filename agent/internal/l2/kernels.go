package l2

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/timing"
)

// answerWait is how long the programs of another node may take to answer a hello.
const answerWait = 30 * time.Millisecond

// Kernels asks the programs of other nodes at which revision they are. That needs no agent there. It returns the answers
// of the last second.
func (a *Announcer) Kernels(ctx context.Context, nodes []string) map[string]uint64 {
	if len(nodes) == 0 {
		return nil
	}
	a.mu.Lock()
	// Programs answer a hello that knows of a newer move.
	a.tellAll(abi.L2Message{Kind: abi.L2Hello, Session: a.session, Revision: uint64(a.plan.revision), About: math.MaxUint64})
	a.mu.Unlock()
	timing.Sleep(ctx, answerWait)
	a.mu.Lock()
	defer a.mu.Unlock()
	revisions := map[string]uint64{}
	for number, p := range a.peers {
		if name := a.plan.peers[number]; time.Since(p.helloAt) < helloEvery && slices.Contains(nodes, name) {
			revisions[name] = p.revision
		}
	}
	return revisions
}
