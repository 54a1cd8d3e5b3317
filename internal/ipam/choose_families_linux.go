package ipam

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/node"
)

// certainFamilies returns the IP families that the node has whatever its log says: those that a setting asks for, and
// those of the orchestrator's ranges.
func certainFamilies(c *node.Config, podFamilies []netip.Addr) Families {
	if c.Orchestrator == nil || !c.EnableIPv4 || !c.EnableIPv6 {
		return Families{IPv4: c.EnableIPv4, IPv6: c.EnableIPv6}
	}
	usual := fsm.View{}.Settings()
	ipv4Given := c.IPv4Range.IsValid() || poolDiffers(c.IPv4Pool, usual.IPv4Pool)
	ipv6Given := c.IPv6Range.IsValid() || poolDiffers(c.IPv6Pool, usual.IPv6Pool)
	f := Families{
		IPv4: !c.Defaulted.EnableIPv4 || ipv4Given,
		IPv6: !c.Defaulted.EnableIPv6 || c.WantIPv6 || ipv6Given,
	}
	return f.With(podFamilies...)
}

// ChoosesFamilies reports whether the IP families of the node depend on its log.
func ChoosesFamilies(c *node.Config, podFamilies []netip.Addr) bool {
	return certainFamilies(c, podFamilies) != Families{IPv4: c.EnableIPv4, IPv6: c.EnableIPv6}
}

// ChooseFamilies returns the IP families of the node. A running cluster keeps its own, and a new one takes the orchestrator's.
// podFamilies has an address of each range that the orchestrator gives the node.
func ChooseFamilies(ctx context.Context, c *node.Config, view fsm.View, podFamilies []netip.Addr) (Families, error) {
	f := certainFamilies(c, podFamilies)
	if c.Orchestrator == nil || !ChoosesFamilies(c, podFamilies) {
		return f, nil
	}
	examples := slices.Concat(Gateways(view), podFamilies)
	if len(examples) == 0 {
		var err error
		examples, err = c.Orchestrator.ServiceFamilies(ctx, c.Node)
		if err != nil {
			return f, fmt.Errorf("the IP families of the cluster: %w", err)
		}
	}
	f = f.With(examples...)
	if !f.IPv4 || !f.IPv6 {
		c.Logger.Info("the cluster has one IP family; for both, set the Helm values ipv4.enabled and ipv6.enabled to true",
			"ipv4", f.IPv4, "ipv6", f.IPv6)
	}
	return f, nil
}

// poolDiffers reports whether a setting gives another CIDR than that of a pool.
func poolDiffers(p node.Pool, usual fsm.Pool) bool {
	cidr, err := netip.ParsePrefix(p.CIDR)
	return err == nil && cidr != usual.CIDR
}
