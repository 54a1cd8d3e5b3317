package policies

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// networkInterface is an interface of an instance, a database, a load balancer, or anything else in a VPC.
type networkInterface struct {
	ID          string `xml:"networkInterfaceId"`
	Description string `xml:"description"`
	IPv4        []struct {
		Private string `xml:"privateIpAddress"`
		Public  string `xml:"association>publicIp"`
	} `xml:"privateIpAddressesSet>item"`
	IPv6 []string `xml:"ipv6AddressesSet>item>ipv6Address"`
}

// interfacePrefix is how the ids of network interfaces begin.
const interfacePrefix = "eni-"

// addresses returns the texts of the interface's addresses. Some may be empty.
func (n *networkInterface) addresses() []string {
	all := slices.Clone(n.IPv6)
	for _, a := range n.IPv4 {
		all = append(all, a.Private, a.Public)
	}
	return all
}

// addInterfaces adds the addresses of the network interfaces that are in the security groups of g, and match the other
// filters. An address of an instance keeps the name of the instance.
func (a *AWS) addInterfaces(ctx context.Context, c client, g *policy.Group, others []filter, out map[netip.Addr]string) error {
	if len(g.SecurityGroupIDs)+len(g.SecurityGroupNames) == 0 {
		return nil
	}
	filters := slices.Concat(others, []filter{{"group-id", g.SecurityGroupIDs}, {"group-name", g.SecurityGroupNames}})
	err := c.pages(ctx, "DescribeNetworkInterfaces", filters, func(p *page) {
		for _, n := range p.Interfaces {
			name := n.ID
			if n.Description != "" {
				name += " (" + n.Description + ")"
			}
			for _, text := range n.addresses() {
				if addr, err := netip.ParseAddr(text); err == nil && out[addr] == "" {
					out[addr] = name
				}
			}
		}
	})
	if refused, ok := errors.AsType[*answerError](err); ok && refused.ErrorCode() == "UnauthorizedOperation" {
		a.limited.Store(new(fmt.Errorf("security groups cover only instances, and no new databases or load balancers; "+
			"allow ec2:DescribeNetworkInterfaces for the nodes that may vote: %w", err)))
		return nil
	}
	if err == nil {
		a.limited.Store(nil)
	}
	return err
}

// Limited returns an error if the last answer about a security group had only instances, because the credentials may
// not list network interfaces. Any goroutine may call it.
func (a *AWS) Limited() error {
	if err := a.limited.Load(); err != nil {
		return *err
	}
	return nil
}

// keepInterfaces adds to an answer the network interfaces that the log has for a group. So a right that is taken away
// opens no address that a rule denies.
func keepInterfaces(view fsm.View, g *policy.Group, now map[netip.Addr]string) {
	old, ok := view.Group(g.ID())
	if !ok {
		return
	}
	for _, m := range old.Members {
		if strings.HasPrefix(m.Machine, interfacePrefix) && now[m.Addr] == "" {
			now[m.Addr] = m.Machine
		}
	}
}
