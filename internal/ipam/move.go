//go:build linux

package ipam

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// ErrNewRange ends the parts of an agent, which then start again with the orchestrator's new range. Traffic goes on.
var ErrNewRange = errors.New("the orchestrator has given this node another range")

// Taken returns an error if another node still has a part of a range.
func Taken(view fsm.View, node string, r netip.Prefix) error {
	for n := range view.Nodes() {
		if i := slices.IndexFunc(n.EndpointCIDRs, r.Overlaps); i >= 0 && !n.Left && n.Name != node {
			return fmt.Errorf("node %s still has %s; end its containers in that range, or run `varve node remove %[1]s` if it is gone",
				n.Name, n.EndpointCIDRs[i])
		}
	}
	return nil
}

// MustWait reports whether a node has to keep its recorded range instead of r: because another node has r, or because the
// node may have only a worker's rights, and the log has not given r to it.
func MustWait(view fsm.View, node string, r netip.Prefix, label orchestrator.VoterLabel) bool {
	n, ok := view.Node(node)
	if !ok || n.Left || !slices.ContainsFunc(n.EndpointCIDRs, func(has netip.Prefix) bool { return has.Addr().Is4() == r.Addr().Is4() }) {
		return false
	}
	given := slices.ContainsFunc(n.EndpointCIDRs, func(has netip.Prefix) bool { return has.Bits() <= r.Bits() && has.Contains(r.Addr()) })
	return (hasWorkersRights(view, n, label) && !given) || Taken(view, node, r) != nil
}

// hasWorkersRights reports whether a node may be unable to announce a range that the log has not given to it.
func hasWorkersRights(view fsm.View, n *fsm.Node, label orchestrator.VoterLabel) bool {
	return n.Worker || label.NeedsVote(view, n)
}

// askAgain is how long a node waits after the log has refused a range. Each refusal may take a revision.
const askAgain = 30 * time.Second

// Mover is the part that follows the ranges that an orchestrator gives this node.
type Mover struct {
	Author self.Author
	// Ranges are those from which new containers get addresses, and Fixed those of them that the settings name.
	Ranges, Fixed []netip.Prefix
	View          func() fsm.View
	VoterLabel    orchestrator.VoterLabel
	// Given asks the orchestrator for the ranges of a node.
	Given func(ctx context.Context, node string) ([]netip.Prefix, error)
	// Announce describes this node in the log. HandOver lets another voter become the leader.
	Announce func(context.Context) error
	HandOver func()
	Logger   *slog.Logger

	problem atomic.Pointer[error] // why the node cannot take a new range
	askAt   time.Time
	// settled is the note about its ranges after which the node has had no reason to move; nil: it must ask.
	settled *log.Revision
}

var _ component.Checker = (*Mover)(nil)

// Run returns [ErrNewRange] as soon as the node can take a new range. It gives up earlier ranges that have become empty.
func (m *Mover) Run(ctx context.Context) error {
	for range timing.Every(ctx, component.Retry) {
		view := m.View()
		next, err := m.next(ctx, view)
		switch {
		case err != nil:
			m.Logger.Debug("cannot ask the orchestrator for this node's ranges", "error", err)
		case !next.IsValid():
			m.problem.Store(nil)
		case !MustWait(m.Author.Log.View(), m.Author.Node, next, m.VoterLabel):
			m.Logger.Info("the orchestrator has given this node another range; running containers keep their addresses", "range", next)
			m.HandOver()
			return ErrNewRange
		default:
			m.ask(ctx, view, next)
		}
		if !slices.Equal(self.OtherRanges(view, m.Author.Node, m.Ranges), self.RangesInUse(view, m.Author.Node, m.Ranges)) {
			if err := m.Announce(ctx); err != nil && ctx.Err() == nil {
				m.Logger.Warn("cannot give up an earlier range; it is tried again", "error", err)
			}
		}
	}
	return nil
}

// next returns a range of the orchestrator that the node does not use yet, or the zero Prefix. It asks the orchestrator only
// at first, after a note of its follower, and while the node waits for a range.
func (m *Mover) next(ctx context.Context, view fsm.View) (netip.Prefix, error) {
	note := view.StreamRevision("note/" + epoch.NoteRanges(m.Author.Node))
	if m.settled != nil && *m.settled == note {
		return netip.Prefix{}, nil
	}
	given, err := m.Given(ctx, m.Author.Node)
	for _, r := range given {
		if slices.ContainsFunc(m.Ranges, func(own netip.Prefix) bool {
			sameFamily := own.IsValid() && own.Addr().Is4() == r.Addr().Is4()
			return sameFamily && own != r.Masked() && !slices.Contains(m.Fixed, own)
		}) {
			return r.Masked(), nil
		}
	}
	if err == nil {
		m.settled = &note
	}
	return netip.Prefix{}, err
}

// ask asks the log for a range as soon as it is free.
func (m *Mover) ask(ctx context.Context, view fsm.View, r netip.Prefix) {
	err := Taken(view, m.Author.Node, r)
	if err == nil {
		if time.Now().Before(m.askAt) {
			return
		}
		added := &eventpb.NodeRangeAdded{Name: m.Author.Node, EndpointCidr: r.String()}
		if _, err = m.Author.AsNode(ctx, rangeRequest(added)); err == nil {
			m.problem.Store(nil)
			return
		}
		m.askAt = time.Now().Add(askAgain)
	}
	err = fmt.Errorf("new containers get addresses of an earlier range, because this node cannot take the orchestrator's range %s: %w", r, err)
	if m.problem.Swap(&err) == nil && ctx.Err() == nil {
		m.Logger.Warn("this node waits for its new range", "error", err)
	}
}

// Checks implements [component.Checker].
func (m *Mover) Checks() []component.Check {
	return []component.Check{{Name: "ranges", Run: func(context.Context) (string, error) {
		if err := m.problem.Load(); err != nil {
			return "", *err
		}
		if earlier := self.OtherRanges(m.View(), m.Author.Node, m.Ranges); len(earlier) > 0 {
			return fmt.Sprintf("running containers still have addresses of %v, which no other node can use until they end", earlier), nil
		}
		return "no container has an address of an earlier range", nil
	}}}
}
