package reach

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// portRange returns some ports as rows have them.
func portRange(protocol uint8, first, last uint16) verdict.PortRange {
	if policy.IsPortless(protocol) {
		return verdict.PortRange{Protocol: verdict.OtherProtocols}
	}
	return verdict.PortRange{Protocol: protocol, First: first, Last: last}
}

// portsText returns "5432/TCP, 8/ICMP", "all ports, ICMP" or "everything".
func portsText(ports []verdict.PortRange) string {
	var whole, parts []string
	for _, r := range ports {
		switch {
		case r.Protocol == verdict.OtherProtocols:
			whole = append(whole, "other protocols")
		case slices.Contains(verdict.AllPorts, r):
			whole = append(whole, policy.ProtocolName(r.Protocol))
		default:
			parts = append(parts, policy.Port{Protocol: r.Protocol, First: r.First, Last: r.Last}.String())
		}
	}
	has := func(name string) bool { return slices.Contains(whole, name) }
	hasAllPorts := has("TCP") && has("UDP") && has("SCTP")
	if hasAllPorts && has("other protocols") && parts == nil {
		return "everything"
	}
	if hasAllPorts {
		parts = append([]string{"all ports"}, parts...)
	}
	for _, name := range whole {
		switch hasPorts := slices.Contains([]string{"TCP", "UDP", "SCTP"}, name); {
		case !hasPorts:
			parts = append(parts, name)
		case !hasAllPorts:
			parts = append(parts, "any/"+name)
		}
	}
	return strings.Join(parts, ", ")
}
