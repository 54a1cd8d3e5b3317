// Package record describes what the programs know about a connection: struct ct_value in bpf/include/maps/abi_conntrack.h, which
// explains the fields.
package record

import (
	"encoding/binary"
	"net/netip"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Flags of a record, besides those of package abi.
const (
	Unjudged   uint32 = 1 << 12
	Host       uint32 = 1 << 13
	OneWay     uint32 = 1 << 14
	Assured    uint32 = 1 << 15
	Refused    uint32 = 1 << 16
	Client     uint32 = 1 << 17
	Served     uint32 = 1 << 18
	SNAT       uint32 = 1 << 19
	Direct     uint32 = 1 << 20
	Moved      uint32 = 1 << 21
	Detour     uint32 = 1 << 22
	Forwarded  uint32 = 1 << 26
	Introduced uint32 = 1 << 27

	// Requested says that the client has asked for the address Service.
	Requested = abi.CTService | Served | Direct | Moved
)

// Record is a value of the maps ct4 and ct6.
type Record struct {
	Row            uint64
	Generation     uint32
	Flags          uint32
	ExpiresSeconds uint32
	SrcIdentity    uint32
	Side           [2]abi.CTSide

	Pending [2]uint64
	Last    [2]uint32
	Acked   [2]uint16

	ClientPortBE, FirstPortBE, BackendPortBE, ServicePortBE, NodePortBE [2]byte

	Meter                          uint16
	Set                            uint64
	Client, Backend, Service, Node abi.Addr
}

// Has reports whether r has one of some flags.
func (r *Record) Has(flags uint32) bool { return r.Flags&flags != 0 }

// Opener returns the index of the side that has opened the flow.
func (r *Record) Opener() uint32 { return r.Flags & abi.CTOrigin }

// HasContainer reports whether the packets of the flow pass the hook of a container.
func (r *Record) HasContainer() bool {
	return !r.Has(Unjudged) && r.Side[0].Ifindex|r.Side[1].Ifindex != 0
}

// Holder returns the holder to whose share the flow counts.
func (r *Record) Holder() abi.HolderID {
	return (&abi.CTValue{Flags: r.Flags, Side: r.Side}).Holder()
}

// Ended reports whether a connection was closed or reset.
func (r *Record) Ended() bool {
	a, b := r.Side[0].TCP, r.Side[1].TCP
	if r.Has(OneWay) {
		return (a|b)&(abi.TCPFin|abi.TCPRst) != 0
	}
	return (a|b)&abi.TCPRst != 0 || a&b&abi.TCPFin != 0
}

// Established reports whether a flow is past its handshake, or goes on after a reply, and has not ended.
func (r *Record) Established(protocol uint8) bool {
	if !HasConnections(protocol) {
		return r.Has(Assured)
	}
	return r.Has(abi.CTSeenReply|OneWay) && r.Side[r.Opener()].TCP&abi.TCPData != 0 && !r.Ended()
}

// HasConnections reports whether a protocol has a handshake.
func HasConnections(protocol uint8) bool {
	return protocol == unix.IPPROTO_TCP || protocol == unix.IPPROTO_SCTP
}

// IsICMP reports whether both ports of a protocol's flows are the identifier of an echo.
func IsICMP(protocol uint8) bool {
	return protocol == unix.IPPROTO_ICMP || protocol == unix.IPPROTO_ICMPV6
}

// End joins an address and a port of a map.
func End(a abi.Addr, portBE [2]byte) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr(), binary.BigEndian.Uint16(portBE[:]))
}

// PortBE returns a port as the maps have it.
func PortBE(port uint16) (b [2]byte) {
	binary.BigEndian.PutUint16(b[:], port)
	return b
}

// OverflowUse is the only element of the map overflow_use.
type OverflowUse struct {
	Next, Length    atomic.Uint32
	Links, LinkRoom atomic.Int32
}
