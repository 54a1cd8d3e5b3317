//go:build linux

package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// outsidePackets returns a packet for each interface by which other nodes may come. They use IPv6 only if the machine
// has no IPv4.
func outsidePackets(protocol uint8, port uint16, routes []route) (packets []FirewallPacket) {
	routes = slices.DeleteFunc(slices.Clone(routes), func(r route) bool {
		// A bridge without a gateway leads to local containers or virtual machines, not to other nodes.
		return r.to.Addr().IsLinkLocalUnicast() || (r.link.Type() == "bridge" && !r.gateway.IsValid())
	})
	ipv6 := !slices.ContainsFunc(routes, func(r route) bool { return r.to.Addr().Is4() })
	for _, r := range routes {
		p := FirewallPacket{Interface: r.link.Attrs().Name, Index: r.link.Attrs().Index, IPv6: ipv6, Protocol: protocol, Port: port}
		if r.to.Addr().Is6() == ipv6 && !slices.Contains(packets, p) {
			packets = append(packets, p)
		}
	}
	return packets
}

func (c Config) checkFirewall(ctx context.Context) (found []Finding, err error) {
	chains, err := LegacyChains(ctx)
	// A question would make the kernel load the module.
	if k := c.kernelFiles(); k.isLoaded(nfTables) {
		more, failed := NftablesChains()
		chains, err = append(chains, more...), errors.Join(err, failed)
	}
	if len(chains) == 0 {
		return nil, err
	}
	routes, failed := hostRoutes()
	err = errors.Join(err, failed)
	look := func(f Finding, what string, packets ...FirewallPacket) {
		for _, chain := range chains {
			drops, failed := chain.DropsAll(packets)
			if err = errors.Join(err, failed); drops {
				f.Problem, f.Remedy = fmt.Sprintf("the firewall's %s drops %s", chain.Name, what), chain.Remedy(packets[0], containerPrefix)
				found = append(found, f)
			}
		}
	}
	if _, port := splitAddress(c.ClusterAddress); port != 0 {
		look(Finding{Severity: faultIf(c.Peers), Breaks: "other nodes cannot connect to this one"},
			fmt.Sprintf("TCP port %d", port), outsidePackets(unix.IPPROTO_TCP, port, routes)...)
		look(Finding{Severity: faultIf(c.Peers), Breaks: "packets from containers of other nodes are lost", unnoticed: !c.Native},
			fmt.Sprintf("UDP port %d", c.TunnelPort), outsidePackets(unix.IPPROTO_UDP, c.TunnelPort, routes)...)
	}
	if willOpen := c.OpensFirewall && !c.Running; c.DNSProxy && !willOpen {
		look(Finding{Severity: Warning, Breaks: "containers with rules for DNS names or HTTP requests get no answers"},
			"packets from containers to varve's proxy", FirewallPacket{Interface: containerDevice, Index: -1, Protocol: unix.IPPROTO_UDP, Port: 53})
	}
	return found, err
}
