package policydiff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// OtherProtocols stands for all IP protocols that no rule can name. The number is reserved (RFC 5237).
const OtherProtocols = 255

// PortRange has ports of one protocol, or types of ICMP.
type PortRange struct {
	Protocol    uint8
	First, Last uint16
}

// Ports is a sorted list of ranges that neither overlap nor touch.
type Ports []PortRange

// allPorts has everything that a connection can use.
var allPorts = Ports{
	{policy.ProtoICMP, 0, 255}, {policy.ProtoTCP, 1, 65535}, {policy.ProtoUDP, 1, 65535},
	{policy.ProtoICMPv6, 0, 255}, {policy.ProtoSCTP, 1, 65535}, {OtherProtocols, 0, 0},
}

// with appends a range that comes after all others.
func (ps Ports) with(r PortRange) Ports {
	if n := len(ps) - 1; n >= 0 && ps[n].Protocol == r.Protocol && ps[n].Last+1 == r.First {
		ps[n].Last = r.Last
		return ps
	}
	return append(ps, r)
}

// union returns the ports that are in either list.
func (ps Ports) union(o Ports) (out Ports) {
	all := slices.Concat(ps, o)
	slices.SortFunc(all, func(a, b PortRange) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.First, b.First))
	})
	for _, r := range all {
		if n := len(out) - 1; n >= 0 && out[n].Protocol == r.Protocol && int(r.First) <= int(out[n].Last)+1 {
			out[n].Last = max(out[n].Last, r.Last)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// String returns "80/TCP, 8/ICMP", "all ports", or "all ports but 53/UDP".
func (ps Ports) String() string {
	if !slices.ContainsFunc(ps, func(r PortRange) bool { return r.Protocol == OtherProtocols }) {
		return ps.list()
	}
	var rest Ports
	for _, all := range allPorts {
		next := int(all.First)
		for _, r := range ps {
			if r.Protocol == all.Protocol {
				if int(r.First) > next {
					rest = append(rest, PortRange{r.Protocol, uint16(next), r.First - 1})
				}
				next = int(r.Last) + 1
			}
		}
		if next <= int(all.Last) {
			rest = append(rest, PortRange{all.Protocol, uint16(next), all.Last})
		}
	}
	if len(rest) == 0 {
		return "all ports"
	}
	return "all ports but " + rest.list()
}

func (ps Ports) list() string {
	texts := make([]string, len(ps))
	for i, r := range ps {
		texts[i] = (policy.Port{Protocol: r.Protocol, First: r.First, Last: r.Last}).String()
		if slices.Contains(allPorts, r) {
			texts[i] = fmt.Sprintf("any/%s", policy.ProtocolName(r.Protocol))
		}
	}
	return strings.Join(texts, ", ")
}
