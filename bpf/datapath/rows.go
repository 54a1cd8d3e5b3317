// Package datapath has the values that go to and come from a node's kernel: interfaces, rows, events and drift. It needs no
// Linux, so the API can be served from an archive on any system. The packages dataplane and bpf export them as aliases.
package datapath

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// Flow is a conntrack entry.
type Flow struct {
	// Src opened the flow. For ICMP echo, both ports contain the identifier.
	Src, Dst    netip.AddrPort
	Protocol    uint8
	SrcIdentity uint32
	Denied      bool // judged again and denied: packets are dropped in both directions
	SeenReply   bool
	Refused     bool // the first answer was a RST, an ABORT or an ICMP error
	Proxy       bool // Src talks to the DNS proxy, whatever address Dst shows
	Overflow    bool // the owner has used up its share, so this flow stays only if it is established
	// TCP flags that each side has sent: abi.TCPSyn and so on.
	SrcTCP, DstTCP uint8
	// Interface numbers of the host sides, if the source or the destination is a local
	// endpoint.
	SrcIfindex, DstIfindex int
	// ExpiresIn is the remaining time. 0 or less: the entry has expired.
	ExpiresIn  time.Duration
	Row        uint64 // the policy row that allowed it; 0: no policy applies
	Generation uint32
	// Hidden says that Src is not the address of the client: a node has replaced it.
	Hidden bool
	// Client is then the address of a client outside, if it is known.
	Client netip.Addr
}

// Compare sorts flows by protocol, source and destination.
func (f Flow) Compare(g Flow) int {
	return cmp.Or(cmp.Compare(f.Protocol, g.Protocol), f.Src.Compare(g.Src), f.Dst.Compare(g.Dst))
}

// NameRow is a row of the map `fqdn`. It contains the DNS name classes that allow an
// endpoint to use an address.
type NameRow struct {
	Endpoint uint32
	Addr     netip.Addr
	Class    []uint64
	// Expires says for each class when the kernel stops allowing new connections.
	Expires []time.Time
}

// Counter counts packets and bytes since the map was created, over all CPUs.
type Counter struct {
	Reason    abi.Reason
	Direction abi.Direction
	// Audited: it counts first packets that passed in audit mode. Reason says why they
	// would have been dropped. These packets are also counted as forwarded.
	Audited bool
	Packets uint64
	Bytes   uint64
}

// MapUse says how full a map is that packets fill.
type MapUse struct {
	Map string
	// Used is the number of entries that count to the share of a holder, and Room the
	// maximum. A holder that already has more entries than are free gets no new one, so the
	// map never becomes full.
	Used, Room int
}
