package dataplane

import (
	"context"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
)

// Flows calls fn for each conntrack entry, also for expired ones, IPv4 first. If an entry
// is added or removed during the call, fn may get it once, twice or not at all.
func (d *Dataplane) Flows(ctx context.Context, fn func(datapath.Flow) error) error {
	return d.flows.Flows(ctx, fn)
}

// Reply returns what has come back for a connection that an event has reported.
func (d *Dataplane) Reply(ctx context.Context, o datapath.Opening) (datapath.Reply, error) {
	return d.flows.Reply(ctx, o)
}

// Dialled returns the address of the service that the client of a connection has dialled. It is not valid if there is none.
func (d *Dataplane) Dialled(o datapath.Opening) (netip.AddrPort, error) { return d.flows.Dialled(o) }

// UnansweredForwards calls fn for each client that the node has forwarded to another machine, without a reply so far.
func (d *Dataplane) UnansweredForwards(ctx context.Context, fn func(o datapath.Opening, idle time.Duration)) error {
	return d.flows.UnansweredForwards(ctx, fn)
}

// EachFlow does the same as Flows, for a caller that has only the maps.
func EachFlow(ctx context.Context, o *bpf.Objects, fn func(datapath.Flow) error) error {
	return conntrack.EachFlow(ctx, o, fn)
}

// CollectFlows removes expired entries and returns their number. It also counts the
// remaining entries of each container. Packets may flow meanwhile: each entry is read again just
// before it is removed. If a flow still loses its entry at that moment, it is judged as a
// new one.
func (d *Dataplane) CollectFlows(ctx context.Context) (int, error) {
	return d.flows.CollectFlows(ctx)
}

// CollectNAT does the same if any flow is translated, and returns how much room such flows use.
func (d *Dataplane) CollectNAT(ctx context.Context) (use datapath.NATUse, err error) {
	var masqueraded []netip.Prefix
	for _, m := range d.firewall.Spec().Masquerade {
		masqueraded = append(masqueraded, m.From...)
	}
	return d.flows.CollectNAT(ctx, masqueraded)
}

// NATRows returns the steps of all translations in no order, also expired ones. A flow that is added or removed during
// the call may be missing.
func (d *Dataplane) NATRows(ctx context.Context) ([]datapath.NATRow, error) {
	return d.flows.NATRows(ctx)
}
