package networking

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// open sets up the tunnel and the host for containers.
func open(ctx context.Context, n *node.Agent) error {
	if err := n.Kernel.CheckBigTCP(n.IPv4BigTCP); err != nil {
		return fmt.Errorf("%w: enable-ipv4-big-tcp: %w", component.ErrConfig, err)
	}
	mtu := endpoint.NewMTU(0) // the first round finds it
	wantMTU := n.MTU
	if n.FindMTU {
		wantMTU = 0
	}
	tunnel, err := OpenOverlay(OverlayConfig{ // before the host's rules change
		Node: n.Node, TunnelPort: n.TunnelPort, IPv4Range: n.IPv4Range, IPv6Range: n.IPv6Range,
		Native: n.Native, DirectRoutes: n.DirectRoutes, IPv4NativeRouting: n.IPv4NativeRouting, IPv6NativeRouting: n.IPv6NativeRouting,
		Encrypted: n.Encryption != nil, IPVLAN: n.IPVLANMaster != "",
		MTU: mtu, WantMTU: wantMTU, Kernel: n.Kernel, Logger: n.Logger,
	}, n.Log.View())
	if err != nil {
		return err
	}
	host, err := OpenHost(ctx, HostConfig{
		Node:              n.Node,
		IPv4Range:         n.IPv4Range,
		IPv6Range:         n.IPv6Range,
		IPv4Masquerade:    n.IPv4Masquerade,
		IPv6Masquerade:    n.IPv6Masquerade,
		IPv4NativeRouting: n.IPv4NativeRouting,
		IPv6NativeRouting: n.IPv6NativeRouting,
		DNSProxy:          n.DNSProxy != node.DNSProxyOff,
		LeaveHostFirewall: n.LeaveHostFirewall,
		Encrypted:         n.Encryption != nil,
		Translates:        n.Services != nil,
		ClusterPort:       n.ClusterPort,
		TunnelPort:        uint16(n.TunnelPort),
		Kernel:            n.Kernel,
		HostRecord:        node.HostRecord(n.StateDir),
		TrialPath:         filepath.Join(n.StateDir, TrialFile),
		Upgraded:          func() bool { return !upgrade.Of(n.Log.View(), n.Version).Unfinished },
		Logger:            n.Logger,
	}, n.Log.View())
	if err != nil {
		return err
	}
	n.Components.Add(host, tunnel)
	n.Provide(mtu, tunnel, host)
	return nil
}

// useFlows gives the host's setup the flow record.
func useFlows(_ context.Context, n *node.Agent) error {
	n.Use[*Host]().Flows = n.Use[*flows.Store]()
	return nil
}
