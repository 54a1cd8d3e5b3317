package matrix

import (
	"slices"
	"testing"
)

// conversations is the space of TestRulesTogether. The protocol is that of DNS. Where any value would do, cover takes
// the first one. So the values that use the most features come first.
func conversations() space {
	return space{
		modes,
		{containerThere, containerHere, outside},
		{address, socketIP, packetIP, nodePortHere, nodePortThere, loadBalancer, hostPort, nodeAddress, outsideAddress},
		nil,
		nil,
		{ipv4, ipv6},
		{udp, tcp},
		dnsDimension:        {dnsAtBoth, dnsAtClient, noDNSRule},
		httpDimension:       {httpAtBoth, httpAtClient, httpAtServer, noHTTPRule},
		hostPolicyDimension: {hasHostPolicy, noHostPolicy},
	}
}

// allRules returns the combination in which a container of the other node meets each kind of rule.
func allRules(mode, way, family, protocol value) combination {
	return combination{
		mode, containerThere, way, "", "", family, protocol,
		dnsDimension: dnsAtClient, httpDimension: httpAtBoth, hostPolicyDimension: hasHostPolicy,
	}
}

// alwaysTogether are combinations whose faults need more than two values to show: the proxies of two nodes talk to
// each other, and a proxy has a port that its client has used for a service.
func alwaysTogether() (all []combination) {
	for _, mode := range modes {
		all = append(all, allRules(mode, socketIP, ipv4, udp), allRules(mode, packetIP, ipv6, tcp))
	}
	// The host translates the client's connection to the addresses that the server's proxy uses too.
	translated := allRules(adopted, hostPort, ipv4, udp)
	translated[dnsDimension] = dnsAtBoth
	all = append(all, translated)
	// The server shares the network namespace of the proxy's sockets.
	for _, family := range []value{ipv4, ipv6} {
		all = append(all, combination{
			adopted, containerHere, nodeAddress, "", "", family, tcp,
			dnsDimension: dnsAtClient, httpDimension: httpAtClient, hostPolicyDimension: hasHostPolicy,
		})
	}
	return all
}

// TestRulesTogether has a client look up a name and send a request, again and again, while DNS rules, HTTP rules
// and a host policy hold at the same time. Clients and proxies have the same few source ports, so each port is used
// again, also by the other one.
func TestRulesTogether(t *testing.T) {
	t.Parallel()
	all, err := candidatesOf(conversations(), *only)
	if err != nil {
		t.Fatal(err)
	}
	chosen := cover(all, *strength, alwaysTogether()...)
	if *only == "" && *strength >= 2 {
		wantEveryPair(t, conversations(), chosen)
	}
	hosts := profile{Sysctls: fewPorts(), Without: []value{otherCluster}}
	runEach(t, hosts, chosen, converseLong)

	chosen = slices.DeleteFunc(chosen, func(c combination) bool { return !c.has(adopted) || !slices.Contains(alwaysTogether(), c) })
	hosts.pluginTunnel = true
	t.Run("plugin-tunnel", func(t *testing.T) { runEach(t, hosts, chosen, converseLong) })
}

// A short conversation with each kind of rule, for the gate.
func TestProxiesOfTwoNodes(t *testing.T) {
	t.Parallel()
	runEach(t, profile{Without: []value{otherCluster}}, []combination{allRules(modes[0], socketIP, ipv4, udp)}, func(x *trial) {
		c := newConversation(x)
		c.finish(c.talk(keptConnections + 3))
	})
}

// The table of senseless combinations must not take a pair of rules out of the test, nor a rule out of a mode or a service.
func TestEveryRuleMeetsEveryOther(t *testing.T) {
	t.Parallel()
	s := conversations()
	s[0] = []value{tunnel, native}
	s[1] = []value{containerHere, containerThere}
	s[2] = []value{address, socketIP, packetIP, nodePortHere, nodePortThere, loadBalancer}
	want := 1
	for _, values := range s {
		want *= max(1, len(values))
	}
	if got := s.combinations(); len(got) != want {
		t.Errorf("%d of the %d combinations of %v make sense", len(got), want, slices.Concat(s[:]...))
	}
}
