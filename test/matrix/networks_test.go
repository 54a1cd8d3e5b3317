package matrix

import (
	"slices"
	"testing"
)

// networkFlows is the space of TestNetworks.
func networkFlows() space {
	return space{
		modes,
		{containerHere, containerThere, hostThere, outside},
		{address, packetIP, nodePortHere, nodePortThere, loadBalancer, hostPort, nodeAddress, outsideAddress},
		{noRule, httpRule},
		{ingress, egress},
		{ipv4, ipv6},
		{tcp, udp},
		{megabyte},
		{ethernet},
		forwardingDimension: {snat, dsrByAnnotation},
		networkDimension:    {mtu1280, mtu1450, mtu9000, mixedMTUs, icmpFiltered, twoRouters},
	}
}

// sampledModes are the modes in which a network runs without -only. Each costs a topology.
var sampledModes = map[value][]value{
	mtu1280:      {tunnel},
	mtu1450:      {masquerade},
	mtu9000:      {native},
	mixedMTUs:    {tunnel, native},
	icmpFiltered: {native, adopted, ipsec},
	twoRouters:   {tunnel, native},
}

// forwardedClients are the combinations in which a client outside takes the tunnel.
func forwardedClients(mode, network value) (all []combination) {
	for _, forwarding := range []value{snat, dsrByAnnotation} {
		for _, family := range []value{ipv4, ipv6} {
			for _, protocol := range []value{tcp, udp} {
				all = append(all, combination{
					mode, outside, nodePortThere, noRule, ingress, family, protocol, megabyte, ethernet,
					forwardingDimension: forwarding, networkDimension: network,
				})
			}
		}
	}
	return all
}

// TestNetworks is TestCombinations with a megabyte in each direction, over other networks. Each combination also runs
// with plain Linux on such links. No node may hand an uplink a frame above its MTU.
func TestNetworks(t *testing.T) {
	t.Parallel()
	all, err := candidatesOf(networkFlows(), *only)
	if err != nil {
		t.Fatal(err)
	}
	for _, network := range networkFlows()[networkDimension] {
		var chosen []combination
		for _, mode := range modes {
			if *only == "" && !slices.Contains(sampledModes[network], mode) {
				continue
			}
			possible := slices.DeleteFunc(slices.Clone(all), func(c combination) bool { return !c.has(mode) || !c.has(network) })
			chosen = append(chosen, cover(possible, *strength, forwardedClients(mode, network)...)...)
		}
		if len(chosen) == 0 {
			continue
		}
		t.Run(string(network), func(t *testing.T) {
			t.Parallel()
			t.Run(string(linux), func(t *testing.T) {
				w := newReference(t, network)
				for i, c := range chosen {
					t.Run(c.String(), func(t *testing.T) { newTrial(t, w, c, i).runReference() })
				}
			})
			runAll(t, profile{network: network, Without: []value{otherCluster}}, chosen)
		})
	}
}
