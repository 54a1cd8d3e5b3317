package upgrades

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/varve-net/varve/policy"
)

// portCut is a port, or a type of ICMP, that a rule may treat otherwise than the one below it.
type portCut struct {
	protocol uint8
	port     uint16
}

// Types of ICMP and ICMPv6.
const (
	echoRequest   = 8
	echoRequestV6 = 128
)

// firstCuts stand for the ports that no rule names.
var firstCuts = []portCut{
	{policy.ProtoTCP, 1}, {policy.ProtoUDP, 1}, {policy.ProtoSCTP, 1}, {policy.ProtoICMP, echoRequest}, {policy.ProtoICMPv6, echoRequestV6},
}

func isICMP(protocol uint8) bool {
	return protocol == policy.ProtoICMP || protocol == policy.ProtoICMPv6
}

func rulesOf(specs []*policy.Spec) iter.Seq[*policy.Rule] {
	return func(yield func(*policy.Rule) bool) {
		for _, spec := range specs {
			for i := range spec.Rules {
				if !yield(&spec.Rules[i]) {
					return
				}
			}
		}
	}
}

func cutsOf(specs []*policy.Spec) (cuts []portCut) {
	for rule := range rulesOf(specs) {
		for _, p := range rule.Ports {
			if p.Name == "" {
				cuts = appendCuts(cuts, p.Protocol, p.First, p.Last)
			}
		}
	}
	return sortCuts(cuts)
}

func appendCuts(cuts []portCut, protocol uint8, first, last uint16) []portCut {
	if isICMP(protocol) {
		return append(cuts, portCut{protocol, first})
	}
	cuts = append(cuts, portCut{protocol, max(first, 1)})
	if last < math.MaxUint16 {
		cuts = append(cuts, portCut{protocol, last + 1})
	}
	return cuts
}

// sortCuts puts ICMP last, because people look for ports first.
func sortCuts(cuts []portCut) []portCut {
	rank := func(c portCut) int {
		if isICMP(c.protocol) {
			return math.MaxUint8 + int(c.protocol)
		}
		return int(c.protocol)
	}
	slices.SortFunc(cuts, func(a, b portCut) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.port, b.port)) })
	return slices.Compact(cuts)
}

// splitPorts divides all ports into ranges within which the rules of two parties make no difference.
func splitPorts(from, to *party) (ranges []policy.Port) {
	cuts := slices.Concat(firstCuts, from.cuts, to.cuts)
	if to.Endpoint != nil {
		for _, p := range to.Endpoint.NamedPorts {
			cuts = appendCuts(cuts, p.Protocol, p.Port, p.Port)
		}
	}
	cuts = sortCuts(cuts)
	for i, c := range cuts {
		r := policy.Port{Protocol: c.protocol, First: c.port, Last: math.MaxUint16}
		switch {
		case isICMP(c.protocol):
			r.Last = c.port
		case i+1 < len(cuts) && cuts[i+1].protocol == c.protocol:
			r.Last = cuts[i+1].port - 1
		}
		ranges = append(ranges, r)
	}
	return ranges
}

// appendPort adds a range to sorted ones, and joins it with the last one if they touch.
func appendPort(ranges []policy.Port, next policy.Port) []policy.Port {
	last := len(ranges) - 1
	if last >= 0 && ranges[last].Protocol == next.Protocol && ranges[last].Last+1 == next.First {
		ranges[last].Last = next.Last
		return ranges
	}
	return append(ranges, next)
}
