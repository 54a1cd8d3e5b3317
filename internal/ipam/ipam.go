//go:build linux

// Package ipam gets the ranges for a node's containers from the cluster's pools.
package ipam

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// Ranges asks for the ranges of one node.
type Ranges struct {
	Author self.Author
	Log    *raftlog.Log
	// Orchestrated says that an orchestrator gives each node its ranges.
	Orchestrated bool
	Logger       *slog.Logger
}

// First returns this node's first range in the address family of a pool. A node that has run without this family
// asks the cluster for one.
func (n Ranges) First(ctx context.Context, pool fsm.Pool) (netip.Prefix, error) {
	if me, ok := self.In(n.Log.View(), n.Author.Identity); !ok || me.Left {
		return n.Log.View().FreeRange(n.Author.Node, pool)
	}
	return n.awaitFamily(ctx, pool.CIDR, n.request(pool.CIDR.Addr().Is6()))
}

// AddFamily asks the cluster for a range that the orchestrator has given to this node, if the node has run without that IP family.
// A node with a worker's rights cannot simply announce such a range. given may be zero.
func (n Ranges) AddFamily(ctx context.Context, given netip.Prefix, label orchestrator.VoterLabel) error {
	view := n.Log.View()
	me, ok := self.In(view, n.Author.Identity)
	mustAsk := ok && !me.Left && hasWorkersRights(view, me, label)
	if !mustAsk || !n.Orchestrated || !given.IsValid() {
		return nil
	}
	_, err := n.awaitFamily(ctx, given, rangeRequest(&eventpb.NodeRangeAdded{Name: n.Author.Node, EndpointCidr: given.String()}))
	return err
}

// awaitFamily returns this node's first range in the IP family of cidr. It appends request while the node has none.
func (n Ranges) awaitFamily(ctx context.Context, cidr netip.Prefix, request *eventpb.Event) (netip.Prefix, error) {
	ipv6 := cidr.Addr().Is6()
	for {
		me, ok := self.In(n.Log.View(), n.Author.Identity)
		if !ok || me.Left {
			return netip.Prefix{}, member.ErrRemoved
		}
		if i := slices.IndexFunc(me.EndpointCIDRs, func(r netip.Prefix) bool { return r.Addr().Is6() == ipv6 }); i >= 0 {
			return me.EndpointCIDRs[i], nil
		}
		// A node that has become the leader commits by itself only when none of its appends is still being forwarded.
		r, err := log.AppendOne(ctx, n.Log, n.Author.OfNode(proto.CloneOf(request)))
		if err == nil {
			err = n.Log.Wait(ctx, r.Revision)
		}
		if err == nil {
			continue
		}
		refused := r.Outcome == log.OutcomeRejected || errors.Is(err, log.ErrInvalid) || errors.Is(err, log.ErrForbidden)
		if refused || n.Log.Err() != nil || !timing.Sleep(ctx, component.Retry) {
			return netip.Prefix{}, fmt.Errorf("this node has no range of %s, and does not get one: %w", cidr, err)
		}
		n.Logger.Warn("this node needs a range of addresses, and waits for a leader", "cidr", cidr, "error", err)
	}
}

// More asks the cluster for another range for this node, from the same pool as the range that is
// full.
func (n Ranges) More(ctx context.Context, full netip.Prefix) (log.Revision, error) {
	if n.Orchestrated { // the orchestrator may give the pool's next range to another machine
		return 0, fmt.Errorf("the orchestrator gives this node only the range %s", full)
	}
	pool := n.Log.View().Settings().IPv4Pool
	if full.Addr().Is6() {
		pool = n.Log.View().Settings().IPv6Pool
	}
	if !pool.Holds(full) {
		return 0, fmt.Errorf("%s is not in the cluster's pool %s", full, pool.CIDR)
	}
	r, err := n.Author.AsNode(ctx, n.request(full.Addr().Is6()))
	if err != nil {
		return 0, err
	}
	n.Logger.Info("all addresses were in use; the cluster gave this node another range", "full", full)
	return r.Revision, nil
}

func (n Ranges) request(ipv6 bool) *eventpb.Event {
	return rangeRequest(&eventpb.NodeRangeAdded{Name: n.Author.Node, Ipv6: ipv6})
}

// rangeRequest returns the event that adds a range.
func rangeRequest(added *eventpb.NodeRangeAdded) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: added}}
}

// Status returns the part that says whether one more container can get its addresses. That never fails its check, since the
// others work; an address that two containers have does. The CNI plugin reads the message for STATUS.
func (n Ranges) Status(m *endpoint.Manager, foreign *Foreign) component.Component {
	return component.Status("ipam", func(context.Context) (string, error) {
		return n.left(m.View(), m.Local(), m.IPv4Range, m.IPv6Range), errors.Join(foreign.Err(), hostConflicts(m))
	})
}

func (n Ranges) left(view fsm.View, local []*fsm.Endpoint, firstRanges ...netip.Prefix) string {
	for _, first := range firstRanges {
		ranges := workload.Ranges(view, n.Author.Node, first)
		if len(ranges) == 0 || hasFreeAddress(ranges, local) {
			continue
		}
		pool := view.Settings().IPv4Pool
		if first.Addr().Is6() {
			pool = view.Settings().IPv6Pool
		}
		if _, err := view.FreeRange("", pool); err != nil || n.Orchestrated || !pool.Holds(first) {
			return fmt.Sprintf("%s in %v; delete endpoints, or add a range: varve node add-range %s", socket.NoAddress, ranges, n.Author.Node)
		}
	}
	return "new containers get addresses"
}

func hasFreeAddress(ranges []netip.Prefix, local []*fsm.Endpoint) bool {
	for _, r := range ranges {
		free := 1<<min(r.Addr().BitLen()-r.Bits(), 30) - 2 // without the first address and the gateway
		if r.Addr().Is4() {
			free-- // the broadcast address
		}
		for _, e := range local {
			if r.Contains(e.IPv4) || r.Contains(e.IPv6) {
				free--
			}
		}
		if free > 0 {
			return true
		}
	}
	return false
}
