package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// setupFirewall adds the firewall rules for s. It only logs that some cannot be added.
func (d *Dataplane) setupFirewall(ctx context.Context, s NodeSpec) error {
	transit, err := d.transit(ctx, s)
	if err != nil {
		return err
	}
	d.node.Changes.ContainerPrefix.Store(&s.HostPrefix)
	if err := d.GuardNewInterfaces(); err != nil { // so that the new rules keep the guard of an earlier run
		d.node.Log.Error("new interfaces may be open although a policy selects this node", "error", err)
	}
	changed, err := d.ensureFirewall(ctx, s, transit)
	if len(changed) > 0 {
		d.node.Log.Info("added firewall rules", "added", changed)
	}
	if errors.Is(err, netfilter.ErrNoMasquerade) {
		d.node.Log.Warn("containers do not reach addresses outside the node yet", "error", err)
	} else if err != nil {
		d.node.Log.Error("containers may not reach addresses outside the node", "error", err)
	}
	return nil
}

// transit returns what the host forwards only because of varve.
func (d *Dataplane) transit(ctx context.Context, s NodeSpec) (netfilter.Transit, error) {
	return d.host.Transit(ctx, s, d.firewall.Rules, TableOf(d.node.PinDir))
}

// ensureFirewall adds the missing rules and returns them. It also tells the programs whether the host has rules of its own.
func (d *Dataplane) ensureFirewall(ctx context.Context, s NodeSpec, transit netfilter.Transit) (changed []string, err error) {
	var adopting error
	if transit.Any() && !d.firewall.LimitsTransit() {
		adopting = d.forwardForAdopted(ctx, s.HostPrefix)
	}
	changed, err = d.firewall.Ensure(ctx, s, transit)
	return changed, errors.Join(err, adopting, d.followHostRules())
}

// forwardForAdopted lets the host forward at the interfaces of adopted containers, or at their bridges.
func (d *Dataplane) forwardForAdopted(ctx context.Context, hostPrefix string) error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	attached, err := d.node.Attached()
	if err != nil {
		return fmt.Errorf("forwarding for adopted containers: %w", err)
	}
	links, err := d.node.LinksByIndex(ctx)
	if err != nil {
		return fmt.Errorf("forwarding for adopted containers: %w", err)
	}
	var names []string
	for _, index := range attached {
		link := links[index]
		if link == nil || strings.HasPrefix(link.Attrs().Name, hostPrefix) {
			continue
		}
		bridge := links[link.Attrs().MasterIndex]
		if bridge != nil {
			link = bridge
		}
		names = append(names, link.Attrs().Name)
	}
	slices.Sort(names)
	return d.firewall.SetAdopted(slices.Compact(names))
}

// hostRuleFlags returns the flags of abi.ServiceConfig that send clients of published ports through the host's rules.
func (d *Dataplane) hostRuleFlags() uint32 {
	switch {
	case (d.firewall.Rules.Applies()&^d.firewall.Spec().Trial)&netfilter.LimitClients == 0:
		return 0
	case d.firewall.Rules.Scouts():
		return abi.ServicesFiltered | abi.ServicesScouted
	}
	return abi.ServicesFiltered
}

// followHostRules writes hostRuleFlags into the programs' settings, if they translate for clients outside.
func (d *Dataplane) followHostRules() error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	c, err := d.objs.GetServiceConfig()
	want := c.Flags&^(abi.ServicesFiltered|abi.ServicesScouted) | d.hostRuleFlags()
	if err != nil || c.Flags == 0 || c.Flags == want {
		return err
	}
	c.Flags = want
	return d.objs.SetServiceConfig(c)
}

// SetUpByLastRelease reports whether a host's record is of an agent that had no [netfilter.Limits].
func SetUpByLastRelease(hostRecord string) (bool, error) {
	r, err := hostnet.ReadRecord(hostRecord)
	return r.OfLastRelease(), err
}

// Limits returns the limits that make a difference on this host. The error says that the host's rules are not all known.
func (d *Dataplane) Limits() (netfilter.Limits, error) {
	return d.firewall.Rules.Applies(), d.firewall.Rules.Err()
}

// IsStillSetUp reports whether an agent has set up the host since its boot. Call it before SetupNode.
func (d *Dataplane) IsStillSetUp(ctx context.Context) (bool, error) { return d.host.IsStillSetUp(ctx) }

// InTransit is [netfilter.Rules.InTransit].
func (d *Dataplane) InTransit() ([]netfilter.Connection, error) { return d.firewall.Rules.InTransit() }

// Spared is [netfilter.Rules.Spared].
func (d *Dataplane) Spared(limit netfilter.Limits, all []netfilter.Connection) (map[netfilter.Connection]bool, error) {
	return d.firewall.Rules.Spared(limit, all)
}

// MayDrop is [netfilter.Rules.MayDrop].
func (d *Dataplane) MayDrop() func(clients netip.Prefix, backend netip.Addr) string {
	return d.firewall.Rules.MayDrop()
}

// WouldCut returns the recent connections that a limit on trial would cut. For netfilter.LimitClients, each has the
// chain of the host that may drop it.
func (d *Dataplane) WouldCut(ctx context.Context, limit netfilter.Limits) (map[netfilter.Connection]string, error) {
	found := map[netfilter.Connection]string{}
	if limit != netfilter.LimitClients {
		watched, err := d.firewall.Rules.Watched(limit)
		for _, c := range watched {
			found[c] = ""
		}
		return found, err
	}
	mayDrop := d.MayDrop()
	err := d.flows.EachClient(ctx, func(protocol uint8, client netip.Addr, service, backend netip.AddrPort) {
		chain := mayDrop(netip.PrefixFrom(client, client.BitLen()), backend.Addr())
		if chain != "" {
			found[netfilter.Connection{Client: client, Server: service, Protocol: protocol}] = chain
		}
	})
	return found, err
}
