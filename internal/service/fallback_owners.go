package service

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// askAgain is how long the list of a node's workloads is used.
const askAgain = 5 * time.Second

// fallbackEndpoint names an endpoint of the log that has lost its address.
type fallbackEndpoint struct {
	Ref fsm.EndpointRef `json:"ref"`
	MAC [6]byte         `json:"mac"` // with UID, tells it from a later one
	UID string          `json:"uid"`
}

func (e fallbackEndpoint) isIn(view fsm.View) bool {
	now, ok := view.Endpoint(e.Ref)
	return ok && now.MAC == e.MAC && now.WorkloadUID == e.UID
}

// owners finds backends that policy would mistake, because the log is stale: for another pod, or for the world.
type owners struct {
	*FallbackConfig
	gone    []fallbackEndpoint
	running map[string]map[netip.Addr]*eventpb.WorkloadSet // by node
	asked   time.Time
}

// check returns the lists without such backends, and the endpoints that must leave the state for the others.
func (o *owners) check(
	ctx context.Context, view fsm.View, lists []*eventpb.BackendsChanged,
) (usable []*eventpb.BackendsChanged, gone []fallbackEndpoint) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	o.gone = slices.Clone(o.Overlay.load().Gone)
	o.gone = slices.DeleteFunc(o.gone, func(e fallbackEndpoint) bool { return !e.isIn(view) })
	for _, whole := range lists {
		list := proto.CloneOf(whole)
		ref := fsm.BackendsRef{Namespace: list.Ref.Namespace, Name: list.Ref.Name}
		list.Changed = slices.DeleteFunc(list.Changed, func(b *eventpb.Backend) bool { return o.waits(ctx, view, ref, b) })
		usable = append(usable, list)
	}
	return usable, o.gone
}

// waits reports whether a backend must be left out. If it has taken the address of an endpoint, that one is gone, and
// the address has no identity. Users can write lists of backends, so the orchestrator's list of pods must agree.
func (o *owners) waits(ctx context.Context, view fsm.View, list fsm.BackendsRef, b *eventpb.Backend) bool {
	addr, _ := netip.AddrFromSlice(b.Address)
	logged, inLog := view.Backend(list, addr)
	alreadyLogged := inLog && logged.Name == b.Name
	if b.Name == "" || b.Node == o.Overlay.node || alreadyLogged {
		return false
	}
	e, taken := view.EndpointAt(addr)
	switch {
	case taken && e.Ref == fsm.EndpointRef{Namespace: list.Namespace, Name: b.Name}:
		return false
	case hasPolicies(view) && !belongsTo(view, b.Node, addr):
		return true
	case !taken || e.WorkloadUID == "" || e.Node == o.Overlay.node:
		return false
	}
	old := fallbackEndpoint{e.Ref, e.MAC, e.WorkloadUID}
	if slices.Contains(o.gone, old) {
		return false
	}
	pod := o.podAt(ctx, e.Node, addr)
	if pod.GetRef().GetName() != b.Name {
		return true
	}
	if pod.Uid != old.UID {
		o.gone = append(o.gone, old)
	}
	return false
}

func hasPolicies(view fsm.View) bool {
	for range view.Policies() {
		return true
	}
	return false
}

// belongsTo reports whether the tables give an address to a node or to its pods, also without an endpoint.
func belongsTo(view fsm.View, node string, addr netip.Addr) bool {
	n, ok := view.Node(node)
	if !ok || n.Left {
		return false
	}
	inRange := slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(addr) })
	return (inRange && len(n.TunnelAddresses) > 0) || slices.Contains(n.Addresses, addr)
}

// podAt returns the workload at an address of a node, or nil.
func (o *owners) podAt(ctx context.Context, node string, addr netip.Addr) *eventpb.WorkloadSet {
	if time.Since(o.asked) > askAgain {
		o.running = map[string]map[netip.Addr]*eventpb.WorkloadSet{}
		o.asked = time.Now()
	}
	if _, known := o.running[node]; !known {
		pods, err := o.Running(ctx, node)
		if err != nil {
			o.Logger.Warn("a backend waits, since its address may belong to another pod", "address", addr, "error", err)
		}
		o.running[node] = pods
	}
	return o.running[node][addr]
}
