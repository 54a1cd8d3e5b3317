package abi

import "strconv"

// Reason says why a packet was dropped. The numbers must never change; add new ones at the
// end.
type Reason uint8

// The reasons, as in enum reason of abi.h.
const (
	Forwarded          Reason = 0
	PolicyDefaultDeny  Reason = 1
	PolicyDenied       Reason = 2
	PolicyRevoked      Reason = 3
	SpoofedMAC         Reason = 4
	SpoofedAddress     Reason = 5
	UnknownEtherType   Reason = 6
	Malformed          Reason = 7
	Fragment           Reason = 8
	ExtensionHeader    Reason = 9
	UnknownProtocol    Reason = 10
	NoEndpoint         Reason = 11
	CTFull             Reason = 12
	ICMPUnsolicited    Reason = 13
	Multicast          Reason = 14
	IPv4Options        Reason = 15
	DisabledFamily     Reason = 16
	NeighbourUnhandled Reason = 17
	FragmentTiny       Reason = 18
	FragmentHeld       Reason = 19 // not dropped: it is sent again, and counted again, after the first fragment

	ProxyMissing  Reason = 20 // for the DNS proxy, which does not listen
	ProxyBypassed Reason = 21 // it would bypass the DNS proxy, to or from a server

	NoBackend    Reason = 22 // the service has no backend, or has them only on other nodes
	OutsideRange Reason = 23 // the service is only for clients in other ranges
	NATFull      Reason = 24 // no port is free for that destination

	TunnelStranger Reason = 25 // through the tunnel, from a machine that is not a node
	TunnelSource   Reason = 26 // through the tunnel, with a source that does not belong to the sending node
	TunnelForged   Reason = 27 // a container sends packets of the tunnel protocol to a node

	ClientUnknown Reason = 28 // the client's address was lost, and rules keep out some that it might be
	NoService     Reason = 29 // for an address that this node announces, but for none of its services

	DestinationUnknown Reason = 30 // no endpoint is known at the address, and rules deny some containers

	NotEncrypted Reason = 31 // between nodes, and it is or would be in clear text

	// For protocols without ports, such as GRE and VRRP.
	PortlessPolicy Reason = 32 // a policy selects the endpoint, and no rule can allow them
	PortlessNode   Reason = 33 // between a container and a node, which might unpack or trust the packet
	PortlessNAT    Reason = 34 // the programs would have to masquerade it

	NotMasqueraded Reason = 35 // it would leave the cluster with the address of a container

	ConnectionLost Reason = 36 // a later packet of a connection to a service, whose backend or record is gone

	NodeFirewall Reason = 37 // the node's nftables or iptables have dropped it

	// ReasonCount is one more than the highest reason.
	ReasonCount = 38
)

var reasonNames = [ReasonCount]string{
	"forwarded", "policy default deny", "policy denied", "policy revoked",
	"spoofed MAC", "spoofed address", "unknown ethertype", "malformed packet",
	"fragment", "extension header", "unknown protocol", "no endpoint",
	"conntrack full", "unsolicited ICMP", "multicast", "IPv4 options",
	"disabled address family", "neighbour request",
	"tiny or overlapping fragment", "fragment held", "DNS proxy missing", "DNS proxy bypassed",
	"no backend on this node", "outside the source ranges", "no free port for translation",
	"not from a node", "source of another node", "forged tunnel", "client address unknown", "not for a service",
	"destination unknown", "not encrypted",
	"protocol closed by policy", "protocol closed to nodes", "protocol not masqueraded",
	"not masqueraded", "connection lost", "firewall of the node",
}

// ByPolicy tells whether policy decided the drop.
func (r Reason) ByPolicy() bool {
	return r == PolicyDefaultDeny || r == PolicyDenied || r == PolicyRevoked || r == PortlessPolicy
}

// String returns the reason as text.
func (r Reason) String() string {
	if int(r) < len(reasonNames) {
		return reasonNames[r]
	}
	return "reason " + strconv.Itoa(int(r))
}
