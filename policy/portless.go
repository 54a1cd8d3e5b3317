package policy

import (
	"math"
	"strconv"
	"strings"
)

// This file describes the IP protocols that have no ports, such as GRE, ESP and VRRP. No rule can name them.
// bpf/include/policy/portless.h says when they pass.

// Numbers of IP protocols, and of IPv6 extension headers.
const (
	hopByHop    = 0
	IGMP        = 2
	ipip        = 4
	ipv6        = 41
	routing     = 43
	fragment    = 44
	gre         = 47
	ESP         = 50
	ah          = 51
	destination = 60
	ipComp      = 108
	l2tp        = 115
	mobility    = 135
	mpls        = 137
	hip         = 139
	shim6       = 140
	ethernet    = 143
)

// IsPortless reports whether a number is that of a protocol without ports, as is_portless() in bpf/include/packet/packet.h does.
func IsPortless(protocol uint8) bool {
	switch protocol {
	case ProtoTCP, ProtoUDP, ProtoSCTP, ProtoICMP, ProtoICMPv6:
		return false
	case hopByHop, routing, fragment, destination:
		return false
	}
	return true
}

// CarriesPackets reports whether Linux can take another packet out of one of this protocol.
func CarriesPackets(protocol uint8) bool {
	switch protocol {
	case ipip, ipv6, gre, ESP, ah, ipComp, l2tp, mpls, ethernet:
		return true
	}
	return false
}

// IsRefusedHeader reports whether the protocol is an extension header in IPv6, behind which the programs do not read.
func IsRefusedHeader(protocol uint8) bool {
	switch protocol {
	case ah, mobility, hip, shim6:
		return true
	}
	return false
}

// numberSuffix follows the number of a protocol. Without it, the number would be a port.
const numberSuffix = "/ip"

// PortlessText returns a protocol as commands take it in the place of a port: "gre", or "253/ip" if it has no name.
func PortlessText(protocol uint8) string {
	name := strings.ToLower(ProtocolName(protocol))
	if name == strconv.Itoa(int(protocol)) {
		return name + numberSuffix
	}
	return name
}

// ParsePortless reads a name such as "gre", or a number such as "47/ip", in upper or lower case. It also reads "0/47", which
// released versions write. It returns false if s is no protocol without ports.
func ParsePortless(s string) (uint8, bool) {
	s = strings.ToLower(s)
	for n := range math.MaxUint8 + 1 {
		protocol, number := uint8(n), strconv.Itoa(n)
		if !IsPortless(protocol) {
			continue
		}
		if s == PortlessText(protocol) || s == number+numberSuffix || s == "0/"+number {
			return protocol, true
		}
	}
	return 0, false
}

// ParseProtocol is [ParsePortless] where no port is expected, so it also reads a number alone.
func ParseProtocol(s string) (uint8, bool) {
	if protocol, ok := ParsePortless(s); ok {
		return protocol, true
	}
	return ParsePortless(s + numberSuffix)
}
