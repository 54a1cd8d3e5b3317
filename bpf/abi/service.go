package abi

import (
	"encoding/binary"
	"net/netip"
)

// ServiceScope says for which clients a frontend is.
type ServiceScope uint8

// Scopes.
const (
	ScopeInside  ServiceScope = 0 // for containers and processes on this node
	ScopeOutside ServiceScope = 1 // for packets that arrive at interfaces to the outside
)

// EveryNodeAddress4 and EveryNodeAddress6 are the addresses of a frontend that can be
// reached at every address of the node: a node port.
var (
	EveryNodeAddress4 = AddrFrom(netip.IPv4Unspecified())
	EveryNodeAddress6 = AddrFrom(netip.IPv6Unspecified())
)

// FrontendKey is the address and port of a service.
type FrontendKey struct {
	Addr     Addr
	PortBE   [2]byte
	Protocol uint8
	Scope    ServiceScope
}

// Flags of FrontendValue.
const (
	FrontendLocal     uint32 = 1 << 0 // use only backends on this node, which see the client's address
	FrontendRanges    uint32 = 1 << 1 // clients from outside need a row in source_ranges
	FrontendElsewhere uint32 = 1 << 2 // other nodes have backends: if there is none here, drop packets instead of rejecting them
	FrontendDirect    uint32 = 1 << 3 // backends on other nodes answer the client themselves
	FrontendHostPort  uint32 = 1 << 4 // of an endpoint, not of a service
)

// FrontendValue says which backends a frontend has. Set is a hash that identifies them.
type FrontendValue struct {
	Set             uint64
	AffinitySeconds uint32 // 0: no affinity
	Flags           uint32
}

// BackendKey is a backend of a set. Its row exists as long as connections to the backend
// may continue. When the row is removed, these connections are closed.
type BackendKey struct {
	Set      uint64
	Addr     Addr
	PortBE   [2]byte
	Protocol uint8
	_        [5]uint8
}

// Tiers of backends that have a meaning for the programs.
const (
	TierSilent uint8 = 6   // from this tier on, a UDP conversation moves to a better backend
	TierKept   uint8 = 255 // gets no new connections, but keeps its old ones
)

// Flags of BackendValue.
const (
	BackendHere uint8 = 1 // it is on this node
	BackendHost uint8 = 2 // its address belongs to a node, not to a container
)

// BackendValue contains the tier of a backend. New connections go to the lowest tier that
// has a backend.
type BackendValue struct {
	Tier  uint8
	Flags uint8
	_     [6]uint8
}

// SourceRangeKey is a range of clients that may use the frontends of a set with
// FrontendRanges. SourceRange returns the key for a range.
type SourceRangeKey struct {
	PrefixLen uint32 // length of Set and Addr together
	Set       [8]byte
	Addr      Addr
}

// SourceRange returns the key for a range. The host bits of p must be zero.
func SourceRange(set uint64, p netip.Prefix) SourceRangeKey {
	k := SourceRangeKey{PrefixLen: 64 + uint32(p.Bits()), Addr: AddrFrom(p.Addr())}
	if p.Addr().Is4() {
		k.PrefixLen += 96
	}
	binary.LittleEndian.PutUint64(k.Set[:], set)
	return k
}

// SourceRangeValue is the value for every range. Allowed is always 1.
type SourceRangeValue struct {
	Allowed uint32
}

// SetValue contains the number of slots of a set. These are the backends in its lowest
// tier.
type SetValue struct {
	Count uint32
	Tier  uint8
	_     [3]uint8
}

// SlotKey is a slot from which a new connection gets its backend.
type SlotKey struct {
	Set   uint64
	Index uint32 // 0 to SetValue.Count - 1
	_     uint32
}

// SlotValue is the backend in the slot.
type SlotValue struct {
	Addr   Addr
	PortBE [2]byte
	Flags  uint8 // the flags of BackendValue
	_      [5]uint8
}

// AffinityKey is a client of a set.
type AffinityKey struct {
	Set    uint64
	Client [16]byte // an address; or 0xff, zeros and the cookie of a network namespace
}

// AffinityValue is the backend that the client uses.
type AffinityValue struct {
	Addr   Addr
	PortBE [2]byte
	_      uint16
	Used   uint32 // last use, in seconds of CLOCK_MONOTONIC
}

// NodeAddress is an address of the node at which node ports can be reached.
type NodeAddress struct {
	Ifindex uint32 // number of an interface with this address
}

// NATHook is the place where a packet is translated.
type NATHook uint8

// Hooks.
const (
	NATIn         NATHook = 0 // when it enters the node through an interface to the outside
	NATOut        NATHook = 1 // when it leaves the node through such an interface
	NATFromClient NATHook = 2 // when it leaves a container
	NATToClient   NATHook = 3 // when it enters a container
)

// NATKey identifies packets by their addresses and ports before the translation.
type NATKey struct {
	Src       Addr
	Dst       Addr
	SrcPortBE [2]byte // for ICMP echo, both ports are the identifier
	DstPortBE [2]byte
	Protocol  uint8
	Hook      NATHook
	_         [2]uint8
}

// Values of the map masquerade.
const (
	MasqueradeFrom uint32 = 1 // for addresses of containers here, which nobody outside knows
	MasqueradeKeep uint32 = 2 // for destinations that know the containers' addresses
	// MasqueradeByRules is like MasqueradeFrom, but nftables masquerades them.
	MasqueradeByRules uint32 = 3
)

const (
	// OpenedAtOnce is how many connections to other hosts a container may open at once.
	OpenedAtOnce = 16384
	// OpenedPart limits how fast a container may open connections in the long run. Each second, it may open
	// 1/OpenedPart of all tracked connections: 2,048 of 262,144. The kernel keeps a connection for two minutes after
	// its end, so a faster container could fill the table alone.
	OpenedPart = 128
)

// UplinkSource contains the addresses for masqueraded packets at an interface to the
// outside. If one is zero, that family is not masqueraded.
type UplinkSource struct {
	IPv4 Addr
	IPv6 Addr
}

// Flags of ServiceConfig.
const (
	ServicesSockets     uint32 = 1  // programs at sockets translate addresses
	ServicesHostSockets uint32 = 2  // only for processes in the node's network namespace
	ServicesPackets     uint32 = 4  // packets from containers to services are translated
	ServicesBeside      uint32 = 8  // only those; kube-proxy has all other clients
	ServicesFiltered    uint32 = 16 // the host has firewall rules that clients outside must pass
	ServicesScouted     uint32 = 32 // some of them may ask for the address of a service: see bpf/include/uplink/scout.h
)

// ServiceConfig is the only element of the map service_config.
type ServiceConfig struct {
	Netns       uint64 // cookie of the node's network namespace
	Flags       uint32
	NodePortMin uint16
	NodePortMax uint16
	NATPortMin  uint16 // range of ports for translated sources
	NATPortMax  uint16
	_           uint32
	Source4     Addr // the node's address for translated sources; zero: none in that family
	Source6     Addr
}
