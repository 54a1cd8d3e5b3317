package dataplane

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/internal/model/datapath"
)

// Flow is a conntrack entry.
type Flow = datapath.Flow

// Flows calls fn for each conntrack entry, also for expired ones, IPv4 first. If an entry
// is added or removed during the call, fn may get it once, twice or not at all.
func (d *Dataplane) Flows(ctx context.Context, fn func(Flow) error) error {
	return d.flows.Flows(ctx, fn)
}

// EachFlow does the same as Flows, for a caller that has only the maps.
func EachFlow(ctx context.Context, o *bpf.Objects, fn func(Flow) error) error {
	return conntrack.EachFlow(ctx, o, fn)
}

// CollectFlows removes expired entries and returns their number. It also counts the
// remaining entries of each container. If a container's share has room again, its flows in
// the overflow map move back. Packets may flow meanwhile: each entry is read again just
// before it is removed. If a flow still loses its entry at that moment, it is judged as a
// new one.
func (d *Dataplane) CollectFlows(ctx context.Context) (int, error) {
	return d.flows.CollectFlows(ctx)
}

var _ datapath.NATLister = (*Dataplane)(nil)

// CollectNAT removes the expired rows of nat and nat_assured, as CollectFlows does for conntrack. It returns how much
// room the remaining rows use. If the maps are empty, it needs only a few system calls.
func (d *Dataplane) CollectNAT(ctx context.Context) (use datapath.NATUse, err error) {
	var masqueraded []netip.Prefix
	for _, m := range d.firewall.Spec().Masquerade {
		masqueraded = append(masqueraded, m.From...)
	}
	return d.flows.CollectNAT(ctx, masqueraded)
}

// NATRows returns the rows of nat and nat_assured in no order, also expired ones. A key that both maps have gives one
// row. A row that is added or removed during the call may be missing.
func (d *Dataplane) NATRows(ctx context.Context) ([]datapath.NATRow, error) {
	return d.flows.NATRows(ctx)
}
