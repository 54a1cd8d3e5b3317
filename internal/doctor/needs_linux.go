package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// MachineNeeds returns what an agent with these settings needs of its machine, for `varve doctor`.
func MachineNeeds(c *node.Config) Config {
	balancesSockets := c.Services != nil && c.Services.Sockets
	bpfMasquerades := c.Services != nil && c.Services.Masquerade
	needs := Config{
		Peers: c.Join != "", StateDir: c.StateDir, BPFRoot: c.BPFRoot, TunnelPort: uint16(c.TunnelPort), Native: c.Native && c.Encryption == nil,
		OptionalPort: c.PortIsOptional(),
		Listeners:    maps.Clone(c.Listeners),
		DNSProxy:     c.DNSProxy != node.DNSProxyOff && c.IPVLANMaster == "",
		FindCgroup:   c.CgroupRoot == "" && (c.SockOps || balancesSockets),
		Nftables:     (c.IPv4Masquerade || c.IPv6Masquerade) && !bpfMasquerades,
		IPsec:        c.Encryption != nil, IPVLAN: c.IPVLANMaster != "", SockOps: c.SockOps, OpensFirewall: !c.LeaveHostFirewall,
	}
	needs.Node, needs.CgroupRoot = c.Node, c.CgroupRoot
	needs.FirstStart, needs.Kubernetes, needs.PodRanges = !c.HasRun(), c.Orchestrator != nil, c.PodRanges
	needs.OwnRange = !c.PodRanges && (c.IPv4Range.IsValid() || c.IPv6Range.IsValid())
	needs.Cluster = c.Orchestrator
	needs.Containers = func(ctx context.Context) (map[netip.Addr]string, error) {
		const noInterface = "/" // varve's own containers count too: their CNI configuration may have any name
		return hostnet.PeerAddresses(ctx, noInterface)
	}
	if c.ClusterAddress != node.ClusterAddressOff {
		needs.ClusterAddress = c.ClusterAddress
	}
	if c.CNI != nil {
		needs.CNI = &CNI{
			ConfDir:   c.CNI.ConfDir,
			BinDir:    c.CNI.BinDir,
			Exclusive: c.ReplacesOtherNetworks(),
			Chained:   c.CNI.Chained(),
			Passive:   c.CNI.Passive(),
			Flannel:   c.CNI.Chaining == cniconf.ChainFlannel,
		}
	}
	pools := fsm.View{}.Settings()
	for _, family := range []struct {
		on         bool
		own, usual netip.Prefix
		pool       string
	}{{c.EnableIPv4, c.IPv4Range, pools.IPv4Pool.CIDR, c.IPv4Pool.CIDR}, {c.EnableIPv6, c.IPv6Range, pools.IPv6Pool.CIDR, c.IPv6Pool.CIDR}} {
		pool, _ := netip.ParsePrefix(family.pool)   // zero if it is not set
		othersChoose := c.PodRanges || c.Join != "" // Kubernetes or the other nodes
		if family.on && (family.own.IsValid() || !othersChoose) {
			needs.Ranges = append(needs.Ranges, cmp.Or(family.own, pool, family.usual))
		}
	}
	return needs
}

// CheckFirstStart returns an error if the machine is no node yet, and another network has the CIDRs or the port that it
// would take.
func CheckFirstStart(ctx context.Context, c *node.Config) error {
	needs := MachineNeeds(c)
	if !needs.FirstStart || c.Node == recorded.Node { // a recorder connects no containers
		return nil
	}
	needs.AgentPID = os.Getpid()
	if err := Refusal(ctx, needs); err != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, err)
	}
	return nil
}

// RunningNeeds returns what this agent needs of its machine among the nodes of a view.
func RunningNeeds(c *node.Config, view fsm.View) Config {
	needs := MachineNeeds(c)
	needs.Running, needs.AgentPID = true, os.Getpid()
	needs.Peers, needs.Ranges = false, nil
	for n := range view.Nodes() {
		if !n.Left {
			needs.Peers = needs.Peers || n.Name != c.Node
			needs.Ranges = append(needs.Ranges, n.EndpointCIDRs...)
		}
	}
	return needs
}
