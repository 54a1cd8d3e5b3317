package matrix

import (
	"slices"
	"testing"
)

// senseless names the combinations that cannot exist, or that the manual says varve does not offer. A
// combination that fails because of a fault does not belong here.
var senseless = []struct {
	why string
	is  func(c combination) bool
}{
	{"cluster IPs are only for clients in a cluster", func(c combination) bool {
		return c.has(outside) && c.has(socketIP, packetIP)
	}},
	{"a node's own processes reach services only by socket (docs/load-balancing/services.md)", func(c combination) bool {
		return c.fromHost() && c.has(packetIP)
	}},
	{"the packets pass no interface of varve", func(c combination) bool {
		return (c.has(outside) && c.has(outsideAddress)) || (c.has(hostHere) && c.has(nodeAddress))
	}},
	{"the tun link leads from the cluster's nodes to the outside only", func(c combination) bool {
		return c.has(tun) && (!c.has(outside, outsideAddress) || c.has(otherCluster))
	}},
	{"the router hears announcements only on the switch", func(c combination) bool {
		return c.has(tun) && c.has(byARP, byBGP)
	}},
	{"a machine outside has no policy", func(c combination) bool {
		return (c.has(outside) && c.has(egress)) || (c.has(outsideAddress) && c.has(ingress))
	}},
	{"only a policy for the node selects a node", func(c combination) bool {
		ofNode := (c.fromHost() && c.has(egress)) || (c.has(nodeAddress) && c.has(ingress))
		return !c.has(nodeRule, noRule) && ofNode
	}},
	{"rules for DNS names are egress rules", func(c combination) bool {
		return c.has(dnsRule) && c.has(ingress)
	}},
	{"rules for HTTP and TLS are for TCP", func(c combination) bool {
		return c.has(httpRule, tlsRule) && c.has(udp)
	}},
	{"a connected cluster accepts only addresses of varve's own ranges (docs/networking/clustermesh.md)", func(c combination) bool {
		return c.has(adopted) && c.has(otherCluster) && c.has(address, socketIP, packetIP)
	}},
	{"the other plugin and IPVLAN need the nodes on one segment", func(c combination) bool {
		return c.has(adopted, ipvlan) && c.has(mixedMTUs, twoRouters)
	}},
	{"IPVLAN has no rules for names and requests (docs/networking/routing.md)", func(c combination) bool {
		return c.has(ipvlan) && c.has(dnsRule, httpRule, tlsRule)
	}},
	{"with IPVLAN the host forwards nothing to or from containers (docs/networking/routing.md)", func(c combination) bool {
		entersAtNode := c.has(outside, otherCluster) && c.has(nodePortThere, loadBalancer, byARP, byBGP)
		return c.has(ipvlan) && (c.has(hostPort, tun) || entersAtNode)
	}},
	{"IPVLAN has none of these rules (docs/networking/routing.md)", func(c combination) bool {
		return c.has(ipvlan) && c.has(dnsAtClient, dnsAtBoth, httpAtClient, httpAtServer, httpAtBoth)
	}},
	{"only containers have rules for DNS and HTTP", func(c combination) bool {
		atClient := c.has(outside) && c.has(dnsAtClient, dnsAtBoth, httpAtClient, httpAtBoth)
		atServer := c.has(nodeAddress, outsideAddress) && c.has(dnsAtBoth, httpAtServer, httpAtBoth)
		return atClient || atServer
	}},
	{"HTTP rules at both ends need a service in place of a port of their node (docs/networking/source-identity.md)", func(c combination) bool {
		return c.has(httpAtBoth) && c.has(containerHere) && c.has(hostPort)
	}},
	{"backends on nodes with IPVLAN are always translated (docs/load-balancing/services.md)", func(c combination) bool {
		return c.has(ipvlan) && c.has(dsr, hybrid, dsrByAnnotation, snatByAnnotation)
	}},
}

func makesSense(c combination) bool {
	for _, s := range senseless {
		if s.is(c) {
			return false
		}
	}
	return true
}

// The table must not take a whole value out of the test.
func TestEveryValueMakesSense(t *testing.T) {
	t.Parallel()
	for _, s := range spaces() {
		all := s.combinations()
		for _, v := range slices.Concat(s[:]...) {
			if !slices.ContainsFunc(all, func(c combination) bool { return c.has(v) }) {
				t.Errorf("no combination has %s", v)
			}
		}
	}
}
