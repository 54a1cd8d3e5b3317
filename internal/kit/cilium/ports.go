package cilium

import (
	"math"
	"slices"

	"github.com/varve-net/varve/policy"
)

// matchAllTypes widens ICMP type 0, which Cilium stores as the port that means all.
func matchAllTypes(_ *Cluster, _ policy.Ref, r *policy.Rule) (isChanged bool) {
	r.Ports = slices.Clone(r.Ports)
	for i, p := range r.Ports {
		isICMP := p.Protocol == policy.ProtoICMP || p.Protocol == policy.ProtoICMPv6
		if isICMP && p.Last == 0 {
			r.Ports[i].Last, isChanged = math.MaxUint16, true
		}
	}
	return isChanged
}

// numberEgressPorts replaces each name in an egress rule by the number on which all pods with that name agree.
func numberEgressPorts(c *Cluster, _ policy.Ref, r *policy.Rule) bool {
	hasName := slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.Name != "" })
	if !hasName || r.Section.Direction() != policy.Egress {
		return false
	}
	var ports []policy.Port
	for _, p := range r.Ports {
		if p.Name != "" {
			numbers := c.numbersOf(p.Name, p.Protocol)
			if len(numbers) != 1 {
				continue
			}
			p.Name, p.First, p.Last = "", numbers[0], numbers[0]
		}
		ports = append(ports, p)
	}
	r.Ports = ports
	return true
}

// numbersOf returns the numbers that pods have for a name, ascending. Protocol 0 stands for all.
func (c *Cluster) numbersOf(name string, protocol uint8) (numbers []uint16) {
	for e := range c.View.Endpoints() {
		for _, p := range e.NamedPorts {
			if p.Name == name && (protocol == 0 || p.Protocol == protocol) {
				numbers = append(numbers, p.Port)
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}
