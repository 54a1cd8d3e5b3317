package policydiff

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// madeUpPorts are the named ports of stand-ins: each name that a rule uses, with a number that nothing else uses. The
// numbers next to it are not used either, so that a range of just this number, or a gap of just this number, means the name.
type madeUpPorts struct {
	all      []fsm.NamedPort // sorted by name, protocol
	byNumber map[uint16]policy.Port
	// inRange says that the ranges of rules leave too few numbers. A range may then hide what a rule does for a name.
	inRange bool
}

func makeUpPorts(in *Input) *madeUpPorts {
	// How many ranges begin, less those that have ended, at each number; and the numbers that are named.
	opened, taken := make([]int32, math.MaxUint16+2), make([]bool, math.MaxUint16+1)
	names := map[policy.Port]bool{}
	for r := range eachRule(in.Policies) {
		for _, p := range r.Ports {
			if p.Name != "" {
				names[policy.Port{Name: p.Name, Protocol: p.Protocol}] = true
				continue
			}
			taken[p.First], taken[p.Last] = true, true
			if p.First > 1 || p.Last < math.MaxUint16 {
				opened[p.First]++
				opened[int(p.Last)+1]--
			}
		}
	}
	m := &madeUpPorts{byNumber: map[uint16]policy.Port{}}
	if len(names) == 0 {
		return m
	}
	for _, p := range in.Peers {
		for _, f := range p.Forms {
			for i := 0; f != nil && i < len(f.Ports); i++ {
				taken[f.Ports[i].Port] = true
			}
		}
	}
	var free, inRanges []uint16
	for n, ranges := 0, int32(0); n < math.MaxUint16; n++ {
		switch ranges += opened[n]; {
		case n < 2 || n%2 == 1:
		case taken[n-1] || taken[n] || taken[n+1]:
		case ranges == 0:
			free = append(free, uint16(n))
		default:
			inRanges = append(inRanges, uint16(n))
		}
	}
	m.inRange, free = len(free) < len(names), append(free, inRanges...)
	sorted := slices.SortedFunc(maps.Keys(names), func(a, b policy.Port) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Protocol, b.Protocol))
	})
	for i, p := range sorted[:min(len(sorted), len(free))] {
		m.all, m.byNumber[free[i]] = append(m.all, fsm.NamedPort{Name: p.Name, Protocol: p.Protocol, Port: free[i]}), p
	}
	return m
}

// restoreNames replaces the made-up numbers in a change by their names.
func (m *madeUpPorts) restoreNames(c *Change) {
	var ports Ports
	for _, r := range c.Ports {
		last := len(ports) - 1
		followsGap := last >= 0 && ports[last].Protocol == r.Protocol && ports[last].Last == r.First-2
		if p := m.byNumber[r.First]; p.Protocol == r.Protocol && r.First == r.Last {
			c.Named = append(c.Named, p)
		} else if p := m.byNumber[r.First-1]; p.Protocol == r.Protocol && followsGap {
			c.ExceptNamed, ports[last].Last = append(c.ExceptNamed, p), r.Last
		} else {
			ports = append(ports, r)
		}
	}
	c.Ports = ports
}

// PortsText returns "sql/TCP, 80/TCP", or "all ports but 53/UDP, sql/TCP".
func (c *Change) PortsText() string {
	texts := func(ports []policy.Port) (all []string) {
		for _, p := range ports {
			all = append(all, p.String())
		}
		return all
	}
	parts := texts(c.Named)
	if len(c.Ports) > 0 {
		parts = append(parts, c.Ports.String())
	}
	text, except := strings.Join(parts, ", "), strings.Join(texts(c.ExceptNamed), ", ")
	switch {
	case except == "":
		return text
	case strings.Contains(text, " but "):
		return text + ", " + except
	}
	return text + " but " + except
}
