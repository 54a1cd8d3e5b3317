package timeline

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// PortRange returns some ports as rows have them.
func PortRange(protocol uint8, first, last uint16) verdict.PortRange {
	if policy.IsPortless(protocol) {
		return verdict.PortRange{Protocol: verdict.OtherProtocols}
	}
	return verdict.PortRange{Protocol: protocol, First: first, Last: last}
}

// ParsePort reads a port as [verdict.ParsePort] does. A number alone is a port of TCP. "" gives nil, which means all ports.
func ParsePort(text string) (verdict.Openings, error) {
	if text == "" {
		return nil, nil
	}
	if strings.Trim(text, "0123456789") == "" {
		text += "/tcp"
	}
	protocol, port, err := verdict.ParsePort(text)
	return verdict.Openings{{PortRange: PortRange(protocol, port, port)}}, err
}

// PortsText returns "5432/TCP, 8/ICMP", "all ports, ICMP" or "everything".
func PortsText(ports []verdict.PortRange) string {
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
