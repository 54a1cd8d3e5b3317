package matrix

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

// directFlows is the space of TestDirectServerReturn.
func directFlows() space {
	s := shortFlows()
	s[1] = []value{containerThere, hostThere, outside, otherCluster}
	s[2] = []value{nodePortHere, nodePortThere, loadBalancer, byARP, byBGP}
	s[3] = slices.DeleteFunc(s[3], func(rule value) bool { return rule == dnsRule })
	s[4] = []value{ingress}
	s[forwardingDimension] = []value{dsr, hybrid, dsrByAnnotation, snatByAnnotation}
	return s
}

// balancerMode returns the agents' --bpf-lb-mode. Without it, they have snat.
func (c combination) balancerMode() value {
	switch {
	case c.has(dsr, snatByAnnotation):
		return dsr
	case c.has(hybrid):
		return hybrid
	}
	return snat
}

// forwardingAnnotation returns more annotations for the service, with a comma before each.
func (c combination) forwardingAnnotation() string {
	switch {
	case c.has(dsrByAnnotation):
		return ", service.cilium.io/forwarding-mode: dsr"
	case c.has(snatByAnnotation):
		return ", service.cilium.io/forwarding-mode: snat"
	}
	return ""
}

// isDirect reports whether a backend on any node of the cluster answers the client directly.
func (c combination) isDirect() bool {
	wantsDSR := c.has(dsr, dsrByAnnotation) || (c.has(hybrid) && c.has(tcp))
	return c.has(outside) && c.toNodePort() && wantsDSR
}

// checkSource checks the source that a server here has seen of a client outside. That is the client's own address,
// unless the node there has translated it.
func (x *trial) checkSource(seen string) error {
	source, err := netip.ParseAddrPort(seen)
	if err != nil || !x.has(outside) || !x.toNodePort() {
		return err
	}
	if want := x.isDirect() || x.has(nodePortHere); (source.Addr() == x.outsideAddr) != want {
		return fmt.Errorf("the server sees %s, and the client has %s; want the same address: %t", source.Addr(), x.outsideAddr, want)
	}
	return nil
}

// checkSources is checkSource for all that has arrived.
func (x *trial) checkSources() error {
	for _, seen := range x.arrived.Range {
		if source, ok := seen.(string); ok {
			if err := x.checkSource(source); err != nil {
				return err
			}
		}
	}
	return nil
}

// alwaysDirect are combinations whose faults need more than two values to show: the proxy, and the MTU of the
// tunnel and of the path to the client.
func alwaysDirect() (all []combination) {
	for _, mode := range modes {
		all = append(all,
			combination{mode, outside, nodePortThere, httpRule, ingress, ipv4, tcp, long, ethernet, forwardingDimension: dsr},
			combination{mode, outside, loadBalancer, cidrRule, ingress, ipv6, tcp, long, ethernet, forwardingDimension: dsr},
			combination{mode, outside, loadBalancer, cidrRule, ingress, ipv4, udp, long, ethernet, forwardingDimension: dsr},
			combination{mode, outside, nodePortThere, allowRule, ingress, ipv6, udp, long, ethernet, forwardingDimension: dsr},
		)
	}
	for _, forwarding := range []value{hybrid, dsrByAnnotation, snatByAnnotation} {
		for _, protocol := range []value{tcp, udp} {
			all = append(all, combination{
				modes[0], outside, loadBalancer, noRule, ingress, ipv4, protocol, short, ethernet, forwardingDimension: forwarding,
			})
		}
	}
	return all
}

// TestDirectServerReturn is TestCombinations with the other ways of forwarding. Rules and flows must be the same
// as with snat. It covers the tuples for clients outside, and each value for the others, whose packets stay as they are.
func TestDirectServerReturn(t *testing.T) {
	t.Parallel()
	all, err := candidatesOf(directFlows(), *only)
	if err != nil {
		t.Fatal(err)
	}
	if *only == "" { // each --bpf-lb-mode costs another topology
		all = slices.DeleteFunc(all, func(c combination) bool { return c.balancerMode() != dsr && !c.has(modes[0]) })
	}
	chosen := slices.Concat(
		cover(slices.DeleteFunc(slices.Clone(all), func(c combination) bool { return !c.has(outside) }), *strength, alwaysDirect()...),
		cover(slices.DeleteFunc(all, func(c combination) bool { return c.has(outside) }), 1))
	for _, mode := range []value{snat, dsr, hybrid} {
		ofMode := slices.DeleteFunc(slices.Clone(chosen), func(c combination) bool { return c.balancerMode() != mode })
		if len(ofMode) > 0 {
			t.Run(string(mode), func(t *testing.T) {
				t.Parallel()
				runAll(t, profile{Flags: ofMode[0].agentFlags()}, ofMode)
			})
		}
	}
}
