package abi

// CT4Key and CT6Key identify a flow. Side 0 is the one with the lower address and port.
type CT4Key struct {
	Addr     [2][4]byte
	PortBE   [2][2]byte
	Protocol uint8
	Zone     uint8 // 1: a connection of a proxy; else 0
	_        [2]uint8
}

// CT6Key is the same as CT4Key, for IPv6.
type CT6Key struct {
	Addr     [2][16]byte
	PortBE   [2][2]byte
	Protocol uint8
	Zone     uint8 // 1: a connection of a proxy; else 0
	_        [2]uint8
}

// Flags of CTSide.TCP.
const (
	TCPSyn  uint8 = 1
	TCPFin  uint8 = 2
	TCPRst  uint8 = 4
	TCPData uint8 = 8
)

// CTSide is what conntrack knows about one side of a flow.
type CTSide struct {
	Ifindex uint32
	MAC     [6]byte
	TCP     uint8
	ByHost  uint8 // a bridge or the host delivers packets to this side, see EndpointAdopted
}

// Flags of CTValue. The lowest bit is the index of the side that opened the flow.
const (
	CTOrigin    uint32 = 1
	CTDenied    uint32 = 2
	CTSeenReply uint32 = 4
	CTProxy     uint32 = 8   // the flow goes to the DNS proxy, whatever the address is
	CTHome      uint32 = 16  // both sides are on this node: no packet of the flow comes from outside
	CTHidden    uint32 = 32  // the address does not belong to the side that opened the flow: see SrcIdentity
	CTOverflow  uint32 = 64  // beyond its holder's share: it is removed soon, unless it is established
	CTL7        uint32 = 256 // with CTProxy: the proxy for requests
	CTService   uint32 = 128 // opened to a service: replies get its address as their source
)

// CTValue is the value of a flow.
type CTValue struct {
	Row            uint64
	Generation     uint32
	Flags          uint32
	ExpiresSeconds uint32 // on CLOCK_MONOTONIC
	SrcIdentity    uint32
	Side           [2]CTSide
	_              [14]uint64 // sequence numbers and translations
}

// HolderSlots is the maximum number of holders.
const HolderSlots = 4096

// Share is a resource of which each holder can only use a share.
type Share uint8

// Shares are the indexes of Holder.Refused.
const (
	ShareFlows     Share = 0 // flows in conntrack
	ShareFragments Share = 1 // datagrams that arrive in fragments
	ShareHeld      Share = 2 // fragments that came before the first one
	ShareEvents    Share = 3 // events in the ring buffer
	ShareCount     Share = 4
)

// Indexes of Shares.Room. For conntrack, 0 is IPv4 and 1 is IPv6.
const (
	RoomFragments = 2
	RoomEvents    = 3 // bytes
)

// Recent counts what was used in the current period of 5 seconds and in the previous one.
// The lowest bit of the period's number is the index.
type Recent struct {
	Period uint32
	Firsts [2]int32 // rows in the map fragments
	Held   [2]int32 // slots in the map held
}

// HolderID identifies the holder to whose share a packet counts. It consists of an
// interface and the direction of the packet.
type HolderID uint32

// HolderOf returns the holder for packets that leave the container behind an interface
// (Egress), or for packets that enter it from the host's network stack (Ingress).
func HolderOf(ifindex uint32, d Direction) HolderID { return HolderID(ifindex<<1 | uint32(d)) }

// Ifindex returns the interface number of the container's host side.
func (s HolderID) Ifindex() uint32 { return uint32(s) >> 1 }

// Direction returns which of the interface's two holders s is.
func (s HolderID) Direction() Direction { return Direction(s & 1) }

// Holder counts what one holder uses in the shared maps.
type Holder struct {
	ID        HolderID  // 0: unused
	Flows     [2]uint32 // entries in ct4 and ct6
	Recent    Recent
	EventsEnd uint64
	Events    uint32
	Refused   [ShareCount]uint32 // how often it could not get more
	Partial   uint32             // the time at which its charge for incomplete datagrams is 0 again; see PARTIAL_ROOM in abi.h
}

// Shares is the only element of the map shares.
type Shares struct {
	Room       [4]uint32 // how much there is in total
	Flows      [2]uint32 // sum over all holders
	Overflowed [2]uint32 // flows that were beyond their holder's share
	Drained    [2]uint32 // unused; it keeps the layout
	Recent     Recent
	Partial    uint32 // sum over all holders
	Holder     [HolderSlots]Holder
}

// Holder returns the holder to whose share the flow counts: the container that opened it.
// If that is not local or not known, it is the incoming side of the container to which the
// flow was opened.
func (v *CTValue) Holder() HolderID {
	opener, other := v.Side[v.Flags&CTOrigin], v.Side[1-v.Flags&CTOrigin]
	if opener.Ifindex != 0 {
		return HolderOf(opener.Ifindex, Egress)
	}
	return HolderOf(other.Ifindex, Ingress)
}
