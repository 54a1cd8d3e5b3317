// Package portguard opens the cluster port to every address while somebody may need that (ADR 155). At other times the
// node's policies decide about all machines that are no nodes.
package portguard

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/clusterport"
	"github.com/varve-net/varve/projections"
)

// interval is how soon the port follows what no event says, such as the end of a token.
const interval = time.Second

// Guard is the part.
type Guard struct {
	Kernel interface {
		SetHostFirewall(admitsAnybody bool) error
	}
	Now func() time.Time

	mu       sync.Mutex
	view     fsm.View
	selected bool                   // a policy selects the node
	reasons  map[string]func() bool // that the log does not have
	why      string                 // the port is open to everybody; "": it is not
	written  bool
	err      error
}

var _ interface {
	part.Preparer
	part.Follower
	part.Checker
} = (*Guard)(nil)

// OpenWhile keeps the port open while holds is true. why says the reason to people. It replaces the function that had
// this reason. holds must be fast.
func (g *Guard) OpenWhile(why string, holds func() bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.reasons == nil {
		g.reasons = map[string]func() bool{}
	}
	g.reasons[why] = holds
}

// Prepare implements [part.Preparer]. So the port is open when a new token is in force.
func (g *Guard) Prepare(_ context.Context, next fsm.View) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.view = next
	if g.selected || !g.written {
		g.update()
	}
}

// Follow implements [part.Follower].
func (g *Guard) Follow(_ context.Context, now part.InForce) {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, selected := now.Tables.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if selected != g.selected {
		g.view, g.selected, g.written = now.View, selected, false
		g.update()
	}
}

// Run implements [part.Part].
func (g *Guard) Run(ctx context.Context) error {
	for timing.Tick(ctx, interval) {
		g.mu.Lock()
		if g.selected {
			g.update()
		}
		g.mu.Unlock()
	}
	return nil
}

func (g *Guard) update() {
	why := clusterport.OpenFor(g.view, g.Now().UnixNano())
	for reason, holds := range g.reasons {
		if why == "" && g.selected && holds() {
			why = reason
		}
	}
	changed := (why == "") != (g.why == "")
	g.why = why
	if changed || !g.written {
		g.err = g.Kernel.SetHostFirewall(why != "")
		g.written = g.err == nil
	}
}

// Checks implements [part.Checker].
func (g *Guard) Checks() []part.Check {
	return []part.Check{{Name: "cluster-port", Run: g.check}}
}

func (g *Guard) check(context.Context) (string, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.err != nil:
		return "", fmt.Errorf("the port does not follow the tokens and certificates: %w", g.err)
	case !g.selected:
		return "no policy selects this node", nil
	case !g.view.Corrected(fsm.CorrectionStrictHostFirewall):
		return "open to every address, until the cluster has the correction " + fsm.CorrectionStrictHostFirewall.String(), nil
	case g.why != "":
		return "open to every address, because " + g.why, nil
	}
	return "open to nodes, and to those whom a rule allows", nil
}
