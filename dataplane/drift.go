package dataplane

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/projections"
)

// DriftKind says what kind of object somebody else has changed.
type DriftKind = datapath.DriftKind

// Kinds of drift.
const (
	DriftRow       = datapath.DriftRow       // a row of a BPF map
	DriftConfig    = datapath.DriftConfig    // the settings that all programs read
	DriftLink      = datapath.DriftLink      // the link between a program and an interface
	DriftPin       = datapath.DriftPin       // a pin, or the folder of the pins
	DriftInterface = datapath.DriftInterface // missing, down, renamed, or with another MAC address
	DriftRoute     = datapath.DriftRoute     // a route from the host to an endpoint
	DriftNeighbour = datapath.DriftNeighbour // an endpoint's neighbour entry on the host
	DriftAddress   = datapath.DriftAddress   // a gateway address on the loopback
	DriftSysctl    = datapath.DriftSysctl
	DriftFirewall  = datapath.DriftFirewall // our own firewall rules, and those in other chains

	DriftEncryption = datapath.DriftEncryption // states and policies of IPsec
	DriftBGP        = datapath.DriftBGP        // the sessions and routes of the BGP speaker
)

// DriftKinds lists all kinds.
var DriftKinds = datapath.DriftKinds

// Drift describes one object in the kernel that was not as this agent had left it.
type Drift = datapath.Drift

// CheckRows compares a part of the maps with what Sync wrote. Each call compares small maps (some thousand rows)
// completely. Five calls compare every row of all but the largest maps. If it finds differences, it repairs only what
// is urgent. Then the caller must call Sync, which reads the maps again and repairs the rest. Only one call may run at
// a time. t is used to name the rows, and may be nil.
func (d *Dataplane) CheckRows(ctx context.Context, t *projections.Tables) ([]Difference, error) {
	ds, err := d.rows.pass(ctx, t)
	if err != nil {
		err = fmt.Errorf("compare maps: %w", err)
	}
	return ds, err
}

// CheckShared checks and repairs everything that belongs to no endpoint: the pins,
// the settings of the programs, the gateway addresses and forwarding.
func (d *Dataplane) CheckShared(ctx context.Context, s NodeSpec) ([]Drift, error) {
	d.node.Pins.Lock()
	out, unpinned := d.pinDrift()
	uplinks, err := d.uplinks.Repair()
	d.node.Pins.Unlock()
	if unpinned != nil {
		out = append(out, Drift{Kind: DriftPin, Object: d.config.PinDir, What: "may lack pins", Err: unpinned})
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
		x := Drift{Kind: DriftConfig, Object: "config", What: fmt.Sprintf("has %+v, want %+v", have, d.settings)}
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
		changed, err := d.firewall.Ensure(ctx, s)
		for _, c := range changed {
			out = append(out, Drift{Kind: DriftFirewall, Object: c, What: "had lost rules that containers need"})
		}
		if err != nil {
			out = append(out, Drift{Kind: DriftFirewall, Object: "rules", What: "are not all in place", Err: err})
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
