package dataplane

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/projections"
)

// CheckRows compares a part of the maps with what Sync wrote. Each call compares small maps (some thousand rows)
// completely. Five calls compare every row of all but the largest maps. If it finds differences, it repairs only what
// is urgent. Then the caller must call Sync, which reads the maps again and repairs the rest. Only one call may run at
// a time. t is used to name the rows, and may be nil.
func (d *Dataplane) CheckRows(ctx context.Context, t *projections.Tables) ([]datapath.Difference, error) {
	ds, err := d.rows.pass(ctx, t)
	if err != nil {
		err = fmt.Errorf("compare maps: %w", err)
	}
	return ds, err
}

// CheckShared checks and repairs everything that belongs to no endpoint: the pins,
// the settings of the programs, the gateway addresses and forwarding.
func (d *Dataplane) CheckShared(ctx context.Context, s NodeSpec) ([]datapath.Drift, error) {
	d.node.Pins.Lock()
	out, unpinned := d.pinDrift()
	uplinks, err := d.uplinks.Repair()
	d.node.Pins.Unlock()
	if unpinned != nil {
		out = append(out, datapath.Drift{Kind: datapath.DriftPin, Object: d.config.PinDir, What: "may lack pins", Err: unpinned})
	}
	if out = append(out, uplinks...); err != nil {
		return out, err
	}
	missing, err := d.interfaces.SetupNode(ctx, hostnet.Gateways(s), s.Ranges)
	if out = append(out, missing...); err != nil {
		return out, err
	}
	switch have, err := d.objs.GetConfig(); {
	case err != nil:
		return out, err
	case have != d.settings:
		x := datapath.Drift{Kind: datapath.DriftConfig, Object: "config", What: fmt.Sprintf("has %+v, want %+v", have, d.settings)}
		if x.Err = d.objs.SetConfig(d.settings); x.Err == nil {
			d.objs.BumpAllGenerations()
		}
		out = append(out, x)
	}
	if err := d.followIPVS(); err != nil {
		return out, err
	}
	if s.DNSProxy {
		if err := d.interfaces.RefreshDevices(ctx); err != nil {
			return out, err
		}
		rules, err := d.host.RepairProxyRules(ctx, s)
		if out = append(out, rules...); err != nil {
			return out, err
		}
	}
	if s.HostPrefix != "" {
		transit, err := d.transit(ctx, s)
		if err != nil {
			return out, err
		}
		changed, err := d.ensureFirewall(ctx, s, transit)
		for _, c := range changed {
			out = append(out, datapath.Drift{Kind: datapath.DriftFirewall, Object: c, What: "had lost rules that containers need"})
		}
		if err != nil {
			out = append(out, datapath.Drift{Kind: datapath.DriftFirewall, Object: "rules", What: "are not all in place", Err: err})
		}
	}
	host, err := d.host.Repair(ctx, s)
	return append(out, host...), err
}

// Watch calls changed whenever the node loses an interface, an address, a route or a
// neighbour, and when an interface, forwarding or rp_filter changes. It returns nil when ctx ends. It returns an
// error if it cannot follow the kernel's messages any more, for example because there were
// too many at once. Only one call may run at a time.
func (d *Dataplane) Watch(ctx context.Context, changed func()) error {
	return d.node.Watch(ctx, changed)
}
