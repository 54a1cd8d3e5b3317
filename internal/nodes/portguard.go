package nodes

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// The code in portguard*.go opens the cluster port to every address while a token or certificate is valid, and for a moment when a
// member calls from an unknown address (ADR 155). At other times the node's policies decide about all machines that are no nodes.

// interval is how soon the port follows what no event says, such as the end of a token.
const interval = time.Second

// PortGuardConfig has what a Guard works with.
type PortGuardConfig struct {
	Kernel interface {
		SetHostFirewall(admitsAnybody bool) error
	}
	Now  func() time.Time
	Node string
	// Port and its Number; 0: the node has none.
	Port        GuardedPort
	Number      uint16
	Credentials *trust.Credentials
}

// PortGuard is the part.
type PortGuard struct {
	PortGuardConfig
	callers chan netip.Addr // whose SYN the node's policies have dropped

	mu        sync.Mutex
	view      fsm.View
	selected  bool // a policy selects the node
	misses    func() bool
	isJoining func(netip.Addr) bool
	admitted  admission // the last one
	why       string    // the port is open to everybody; "": it is not
	written   bool
	err       error
}

// NewPortGuard returns a Guard.
func NewPortGuard(c PortGuardConfig) *PortGuard {
	return &PortGuard{PortGuardConfig: c, callers: make(chan netip.Addr, maxCallers)}
}

var _ interface {
	component.Preparer
	component.Follower
	component.Checker
} = (*PortGuard)(nil)

// SetMisses sets the function that reports whether this node misses another one, which may have a new address.
func (g *PortGuard) SetMisses(misses func() bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.misses = misses
}

// SetJoining sets the function that reports whether an address is of a machine that the orchestrator expects to join.
func (g *PortGuard) SetJoining(isJoining func(netip.Addr) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isJoining = isJoining
}

// Prepare implements [component.Preparer]. So the port is open when a new token is in force.
func (g *PortGuard) Prepare(_ context.Context, next fsm.View) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.view = next
	if g.selected || !g.written {
		g.update()
	}
}

// Follow implements [component.Follower].
func (g *PortGuard) Follow(_ context.Context, now component.Enforced) {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, selected := now.Tables.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if selected != g.selected {
		g.view, g.selected, g.written = now.View, selected, false
		g.update()
	}
}

// Run implements [component.Component].
func (g *PortGuard) Run(ctx context.Context) error {
	var examining sync.WaitGroup
	defer examining.Wait()
	if g.Number != 0 {
		examining.Go(func() { g.examineCallers(ctx) })
	}
	for timing.Tick(ctx, interval) {
		g.mu.Lock()
		if g.selected {
			g.update()
		}
		g.mu.Unlock()
	}
	return nil
}

func (g *PortGuard) update() {
	now := g.Now()
	why := verdict.OpenFor(g.view, now.UnixNano())
	if why == "" && now.Before(g.admitted.until) && !verdict.IsNode(g.view, g.Node, g.admitted.addr) {
		why = g.admitted.why
	}
	changed := (why == "") != (g.why == "")
	g.why = why
	if changed || !g.written {
		g.err = g.Kernel.SetHostFirewall(why != "")
		g.written = g.err == nil
	}
}

// Checks implements [component.Checker].
func (g *PortGuard) Checks() []component.Check {
	return []component.Check{{Name: "cluster-port", Run: g.check}}
}

func (g *PortGuard) check(context.Context) (string, error) {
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
