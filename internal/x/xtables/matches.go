package xtables

import (
	"math"
	"slices"
)

// The revisions of the matches "mark" and "conntrack" for which this package knows the data.
const (
	MarkRevision    = 1
	TrackedRevision = 3
)

// Offsets in struct xt_conntrack_mtinfo3, and its padded size.
const (
	trackedFlags, trackedInversions, trackedStates = 146, 148, 150
	trackedBytes                                   = 168
)

// Values of these fields.
const (
	byState = 1 << 0

	stateEstablished, stateRelated, stateNew, stateSNAT, stateDNAT = 1 << 1, 1 << 2, 1 << 3, 1 << 6, 1 << 7
)

// Match returns a match with its header, as a rule of iptables-legacy has it.
func Match(name string, revision byte, info []byte) []byte {
	match := slices.Concat(make([]byte, headerBytes), info)
	native.PutUint16(match, uint16(len(match)))
	copy(match[2:], name)
	match[headerBytes-1] = revision
	return match
}

// MarkInfo returns the data of `-m mark --mark MARK/MASK`.
func MarkInfo(mark, mask uint32) []byte {
	info := make([]byte, 16) // struct xt_mark_mtinfo1, padded
	native.PutUint32(info, mark)
	native.PutUint32(info[4:], mask)
	return info
}

// TrackedInfo returns the data of `-m conntrack --ctstate RELATED,ESTABLISHED,DNAT`.
func TrackedInfo() []byte {
	info := make([]byte, trackedBytes)
	native.PutUint16(info[trackedFlags:], byState)
	native.PutUint16(info[trackedStates:], stateEstablished|stateRelated|stateDNAT)
	return info
}

// ExcludesNew reports whether a match "conntrack" with these fields never holds for the first packet of a connection.
func ExcludesNew(flags, inversions, states uint16) bool {
	return flags&byState != 0 && inversions&byState == 0 && states&(stateNew|stateSNAT|stateDNAT) == 0
}

// addMatch adds a match with its header to the conditions in s.
func (s *Summary) addMatch(match []byte) {
	name, info := nameOf(match), match[headerBytes:]
	port, isPort := onlyPort(name, info)
	if isPort {
		s.Port = port
		return
	}
	s.Tracked = s.Tracked || name == "conntrack" || name == "state"
	s.Narrower = s.Narrower || (name != "conntrack" && name != "state")
	if name == "conntrack" && match[headerBytes-1] == TrackedRevision && len(info) >= trackedBytes {
		field := func(offset int) uint16 { return native.Uint16(info[offset:]) }
		s.NotNew = s.NotNew || ExcludesNew(field(trackedFlags), field(trackedInversions), field(trackedStates))
	}
}

// onlyPort returns the destination port of a match "tcp" or "udp" that has no other condition.
func onlyPort(name string, info []byte) (port uint16, ok bool) {
	// struct xt_tcp and xt_udp begin with the first and the last source port, and the same for the destination.
	const ports = 8
	isTransport := name == "tcp" || name == "udp"
	if !isTransport || len(info) < ports {
		return 0, false
	}
	field := func(i int) uint16 { return native.Uint16(info[2*i:]) }
	anySource := field(0) == 0 && field(1) == math.MaxUint16
	hasFlags := slices.ContainsFunc(info[ports:], func(b byte) bool { return b != 0 })
	return field(2), anySource && field(2) == field(3) && !hasFlags
}

// addEntry adds the interfaces and the protocol of a rule to s.
func (s *Summary) addEntry(r Rule) {
	const size = 16 // of a name. The two names are followed by their masks, and by the protocol
	names, inversions := r.data[r.family.names:], r.data[r.family.inversions]
	s.Inverted = inversions != 0
	const invertProtocol = 0x40
	if inversions&invertProtocol == 0 {
		s.Protocol = uint8(native.Uint16(names[4*size:]))
	}
	for i, to := range []*string{&s.In, &s.Out} {
		mask := names[(2+i)*size:][:size]
		length := slices.Index(mask, 0)
		if length < 0 {
			length = size
		}
		if inversions&(1<<i) == 0 {
			*to = string(names[i*size:][:length])
		}
	}
}
