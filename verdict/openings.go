package verdict

import (
	"cmp"
	"iter"
	"slices"

	"github.com/varve-net/varve/policy"
)

// OtherProtocols stands for all IP protocols without ports. The number is reserved (RFC 5237).
const OtherProtocols = 255

// PortRange has ports of one protocol, or types of ICMP.
type PortRange struct {
	Protocol    uint8
	First, Last uint16
}

// AllPorts has everything that a connection can use, in the order of [Openings]. Do not change it.
var AllPorts = []PortRange{
	{policy.ProtoICMP, 0, 255}, {policy.ProtoTCP, 1, 65535}, {policy.ProtoUDP, 1, 65535},
	{policy.ProtoICMPv6, 0, 255}, {policy.ProtoSCTP, 1, 65535}, {OtherProtocols, 0, 0},
}

// portNumber sorts by protocol and port. Numbers of two protocols never touch.
type portNumber uint32

const portNumberBits = 17

func numberOf(protocol uint8, port uint16) portNumber {
	return portNumber(protocol)<<portNumberBits | portNumber(port)
}

// numbers returns the range's first number, and the one after its last.
func (r PortRange) numbers() (first, end portNumber) {
	return numberOf(r.Protocol, r.First), numberOf(r.Protocol, r.Last) + 1
}

func rangeBetween(first, end portNumber) PortRange {
	return PortRange{uint8(first >> portNumberBits), uint16(first), uint16(end - 1)}
}

// Overlaps reports whether two ranges have a port in common.
func (r PortRange) Overlaps(o PortRange) bool {
	return r.Protocol == o.Protocol && r.First <= o.Last && o.First <= r.Last
}

// Compare sorts ranges by protocol and first port.
func (r PortRange) Compare(o PortRange) int {
	return cmp.Compare(numberOf(r.Protocol, r.First), numberOf(o.Protocol, o.First))
}

// Limits say in what an open port is less than plainly open. A smaller value lets at least as much pass.
type Limits uint8

// The bits of Limits.
const (
	// OnlyByAudit says that policy would deny the connection, or some of its requests, without audit mode.
	OnlyByAudit Limits = 1 << iota
	// OnlySomeRequests says that HTTP, TLS or DNS rules decide what passes inside.
	OnlySomeRequests
)

// Opening is a range of ports at which connections pass.
type Opening struct {
	PortRange
	Limits Limits
	Rules  []Rule // that allow them; none if no policy isolates either end
}

// Openings are sorted, and do not overlap. They never change.
type Openings []Opening

// opening returns what the side lets pass at some ports. The side must be allowed.
func (s *Side) opening(at PortRange) Opening {
	o := Opening{PortRange: at}
	switch {
	case s.Audited:
		o.Limits = OnlyByAudit
		return o
	case s.Requests != nil && s.Requests.Audit:
		o.Limits = OnlyByAudit
	case s.Requests != nil && !s.Requests.Every, s.DNSRules != nil:
		o.Limits = OnlySomeRequests
	}
	o.Rules = s.Rules
	return o
}

// Opening returns what an answer about one port lets pass. It returns false if a policy denies the connection.
func (a *Answer) Opening() (Opening, bool) {
	at := PortRange{a.Protocol, a.Port, a.Port}
	return inSeries(at, a.Egress.opening(at), a.Ingress.opening(at)), a.Egress.Allowed && a.Ingress.Allowed
}

func inSeries(at PortRange, a, b Opening) Opening {
	return Opening{at, a.Limits | b.Limits, slices.Concat(a.Rules, b.Rules)}
}

// Overlay cuts the ports wherever an opening of some lists begins or ends. It yields each piece that some list has, with its
// index in each list, or -1. It reuses the slice of indexes.
func Overlay(lists ...Openings) iter.Seq2[PortRange, []int] {
	return func(yield func(PortRange, []int) bool) {
		var cuts []portNumber
		for _, list := range lists {
			for _, o := range list {
				first, end := o.numbers()
				cuts = append(cuts, first, end)
			}
		}
		slices.Sort(cuts)
		cuts = slices.Compact(cuts)
		next, found := make([]int, len(lists)), make([]int, len(lists))
		for c := 1; c < len(cuts); c++ {
			for i, list := range lists {
				next[i], found[i] = list.seek(next[i], cuts[c-1])
			}
			if slices.Max(found) >= 0 && !yield(rangeBetween(cuts[c-1], cuts[c]), found) {
				return
			}
		}
	}
}

// seek skips the openings from an index on that end before a port. It returns the next index, and that of the port's opening or -1.
func (list Openings) seek(from int, port portNumber) (next, found int) {
	for next = from; next < len(list); next++ {
		first, end := list[next].numbers()
		if port < first {
			break
		}
		if port < end {
			return next, next
		}
	}
	return next, -1
}

// Then returns what passes both lists, one after the other.
func (list Openings) Then(other Openings) (both Openings) {
	for at, in := range Overlay(list, other) {
		if in[0] >= 0 && in[1] >= 0 {
			both = append(both, inSeries(at, list[in[0]], other[in[1]]))
		}
	}
	return both
}

// Union returns what passes any of some lists. At each port, the opening with the least limits counts.
func Union(lists ...Openings) (all Openings) {
	if len(lists) == 1 {
		return lists[0]
	}
	for at, in := range Overlay(lists...) {
		var best *Opening
		for i, index := range in {
			if index >= 0 && (best == nil || lists[i][index].Limits < best.Limits) {
				best = &lists[i][index]
			}
		}
		all = append(all, Opening{at, best.Limits, best.Rules})
	}
	return all
}
