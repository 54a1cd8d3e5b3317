//go:build linux

package l2

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/timing"
)

// answerWait is how long the programs of another node may take to answer a hello.
const answerWait = 30 * time.Millisecond

// Kernels asks the programs of other nodes at which revision they are. That needs no agent there. It returns the answers
// of the last second, and 0 for a node that this one has heard only earlier.
func (a *Announcer) Kernels(ctx context.Context, nodes []string) map[string]uint64 {
	if len(nodes) == 0 {
		return nil
	}
	a.ask(nodes)
	timing.Sleep(ctx, answerWait)
	a.mu.Lock()
	defer a.mu.Unlock()
	revisions := map[string]uint64{}
	for number, p := range a.peers {
		if name := a.plan.peers[number]; slices.Contains(nodes, name) && a.wire != nil {
			revisions[name] = 0
			if time.Since(p.helloAt) < helloEvery {
				revisions[name] = p.revision
			}
		}
	}
	return revisions
}

// ask sends a hello that knows of a newer move than any node, so that the programs answer it.
func (a *Announcer) ask(nodes []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	m, asked := abi.L2Message{Kind: abi.L2Hello, Session: a.session, Revision: uint64(a.plan.revision), About: math.MaxUint64}, 0
	for number, p := range a.peers {
		if !slices.Contains(nodes, a.plan.peers[number]) || time.Since(p.helloAt) > peerLife {
			continue
		}
		asked++
		for _, l := range a.plan.up(0) {
			if mac, ok := p.macs[l.Index]; ok {
				a.send(a.message(frame{ifindex: l.Index, peer: mac}, m, nil))
			}
		}
	}
	if asked < len(nodes) {
		a.tellAll(m)
	}
}
