// Package abi defines the keys and values of all BPF maps, with the layout that the kernel
// uses. bpf/include/maps/abi.h contains the same types in C and explains their fields. A test in
// package bpf compares the two through BTF.
//
// Fields with several bytes are in host order, unless their name ends in BE.
package abi

import (
	"cmp"
	"encoding/binary"
	"net/netip"
)

// Layout is part of the path of the pins. A release refuses pins with another number, so a map
// whose layout changes gets a new name instead (ADR 124).
const Layout = 1

// Reserved identities have the same numbers as in Cilium.
const (
	IdentityUnknown       uint32 = 0
	IdentityHost          uint32 = 1
	IdentityWorld         uint32 = 2
	IdentityUnmanaged     uint32 = 3
	IdentityHealth        uint32 = 4
	IdentityInit          uint32 = 5
	IdentityRemoteNode    uint32 = 6
	IdentityKubeAPIServer uint32 = 7
	IdentityIngress       uint32 = 8
	IdentityWorldIPv4     uint32 = 9
	IdentityWorldIPv6     uint32 = 10
	// IdentityOtherCluster is the identity of addresses in other clusters about which
	// nothing else is known. It is also the base class of all workloads there.
	IdentityOtherCluster uint32 = 11
	IdentityFirstDynamic uint32 = 256
	// IdentityFirstRemote is the lowest identity of workloads in other clusters.
	IdentityFirstRemote uint32 = 65536
)

// Classes of peers without a row in the class map. A reserved identity is its own class,
// and all managed endpoints have ClassPod. Hashes of other classes have their highest bit
// set, so the two kinds cannot collide.
const (
	ClassAny uint64 = 0
	ClassPod uint64 = 16

	// classOwn marks a class from the class map. The lower bits contain its base class.
	classOwn       uint64 = 1 << 63
	classBaseShift        = 58
	classBaseMask  uint64 = 31
)

// PeerCIDR marks a peer that is a CIDR prefix.
const PeerCIDR uint64 = 1 << 63

// PeerCIDRv6 is also set for an IPv6 prefix, but not for an IPv4 prefix. So the number
// alone shows the base class of a prefix.
const PeerCIDRv6 uint64 = 1 << 62

// Flags of PolicyRef.
const (
	PolicyEnforced uint32 = 1 << 0
	// PolicyFQDN: the table has rows for classes of addresses that the endpoint learned
	// from DNS (see FQDNValue).
	PolicyFQDN uint32 = 1 << 1
	// PolicyAsks: the table has rows with PolicyDNS.
	PolicyAsks uint32 = 1 << 2
	// PolicyRequests: the table has rows with PolicyL7.
	PolicyRequests uint32 = 1 << 5
	// PolicyAudit: packets that policy would drop pass and are reported.
	PolicyAudit uint32 = 1 << 3
	// PolicyAuditDefault: if no row decides, a policy in audit mode would drop the packet.
	PolicyAuditDefault uint32 = 1 << 4
	// PolicyExcludesIPv4 and PolicyExcludesIPv6: ingress rules keep out a range of that family. So a client
	// whose address was lost is dropped as [ClientUnknown].
	PolicyExcludesIPv4 uint32 = 1 << 6
	PolicyExcludesIPv6 uint32 = 1 << 7
	// PolicyNamesByClass: the rows for DNS names are keyed by the peer's class too ([PolicyRef.NameClass]), and
	// have PolicyOverrides. They are searched unless the other rows allow the packet without a condition.
	PolicyNamesByClass uint32 = 1 << 8
	// PolicyExcludesPods: rules keep out some containers. So a peer that might be any container is dropped
	// as [ClientUnknown] or [DestinationUnknown].
	PolicyExcludesPods uint32 = 1 << 9
	// PolicyNamedPods: for the policy of a node, a container of another node counts as itself, if that node names it.
	PolicyNamedPods uint32 = 1 << 10
)

// LensAllProtocols is the bit of a lens mask that shows that a row with protocol 0 exists.
// Bit n (0 to 16) shows that rows with n port bits exist.
const LensAllProtocols uint32 = 1 << 17

// GenerationSlots is the number of policy generation counters.
const GenerationSlots = 4096

// Verdict is the verdict of a policy row.
type Verdict uint8

// Verdicts. A deny has priority over every allow, in whatever row it is.
const (
	VerdictNone  Verdict = 0
	VerdictAllow Verdict = 1
	VerdictDeny  Verdict = 2
)

// Direction says in which direction a packet passes a container's interface.
type Direction uint8

// Directions.
const (
	Egress  Direction = 0
	Ingress Direction = 1
)

// ClassOf returns a class of the class map, which consists of a base class and a hash. It
// does not use the upper bits of the hash.
func ClassOf(base, hash uint64) uint64 {
	return classOwn | base&classBaseMask<<classBaseShift | hash&(1<<classBaseShift-1)
}

// BaseClass returns the class of a peer without a row in the class map. It depends only on
// the peer's number. The function base_class in bpf/include/policy/policy.h does the same, but
// takes the address family of a CIDR peer from the packet. IdentityWorld never occurs as a
// peer's number, because addresses in the world have the number of their family.
func BaseClass(peer uint64) uint64 {
	switch identity := uint32(peer); {
	case peer&PeerCIDR != 0:
		return WorldPeer(peer&PeerCIDRv6 != 0)
	case identity >= IdentityFirstRemote:
		return uint64(IdentityOtherCluster)
	case identity >= IdentityFirstDynamic:
		return ClassPod
	case uint64(identity) < ClassPod:
		return uint64(identity)
	}
	return ClassAny
}

// WorldPeer returns the peer for an address about which nothing is known. It is also the
// base class of all ranges of its family.
func WorldPeer(v6 bool) uint64 {
	if v6 {
		return uint64(IdentityWorldIPv6)
	}
	return uint64(IdentityWorldIPv4)
}

// IsWorld reports whether a class belongs to the world, in any family.
func IsWorld(class uint64) bool {
	base := BaseOf(class)
	return base == uint64(IdentityWorldIPv4) || base == uint64(IdentityWorldIPv6)
}

// BaseOf returns the base class to which a class belongs. For a base class, it is the class
// itself. A class of the class map does not repeat the rows of its base class.
func BaseOf(class uint64) uint64 {
	if !IsOwnClass(class) {
		return class
	}
	return class >> classBaseShift & classBaseMask
}

// IsOwnClass reports whether a class comes from the class map.
func IsOwnClass(class uint64) bool { return class&classOwn != 0 }

// Addr is an address in the format of the maps: 16 bytes, with IPv4 as ::ffff:a.b.c.d.
type Addr [16]byte

// AddrFrom converts a valid address.
func AddrFrom(a netip.Addr) Addr { return a.As16() }

// Compare orders addresses by their bytes. It compares eight bytes at a time.
func (a *Addr) Compare(b *Addr) int {
	x, y := binary.BigEndian.Uint64(a[:8]), binary.BigEndian.Uint64(b[:8])
	if x == y {
		x, y = binary.BigEndian.Uint64(a[8:]), binary.BigEndian.Uint64(b[8:])
	}
	return cmp.Compare(x, y)
}

// Addr converts the address back. An IPv4 address is returned as IPv4.
func (a Addr) Addr() netip.Addr { return netip.AddrFrom16(a).Unmap() }

// Masked returns a with all but its first bits set to zero.
func (a Addr) Masked(bits uint32) Addr {
	for i := range a {
		switch keep := int(bits) - 8*i; {
		case keep >= 8:
		case keep <= 0:
			a[i] = 0
		default:
			a[i] &= 0xff << (8 - keep)
		}
	}
	return a
}

// IsZero reports whether a is not set.
func (a Addr) IsZero() bool { return a == Addr{} }

// GenerationSlot returns the index of the generation counter for a. bpf/include/track/conntrack.h
// contains the same computation.
func (a Addr) GenerationSlot() uint32 {
	var h uint32
	for i := 0; i < 16; i += 4 {
		h ^= uint32(a[i]) | uint32(a[i+1])<<8 | uint32(a[i+2])<<16 | uint32(a[i+3])<<24
	}
	return (h * 0x9E3779B1) >> 20
}

// IPCacheKey is a single address.
type IPCacheKey struct {
	Addr Addr
}

// IPCacheLPMKey is a prefix. PrefixLen counts from the start of the 16 bytes, so an IPv4
// prefix of n bits has 96 + n.
type IPCacheLPMKey struct {
	PrefixLen uint32
	Addr      Addr
}

// IPCacheValue says who owns an address.
type IPCacheValue struct {
	Peer uint64
	// Ifindex is the interface number of the host side if the endpoint is local, else 0.
	// Package dataplane fills it in, so it is always 0 in a desired table.
	Ifindex uint32
	// Flags tell apart the endpoints that have an address one after the other; 0: no endpoint has it. The programs do
	// not read them, and they are in no digest.
	Flags uint32
}

// IPCacheAdopted is a bit of IPCacheValue.Flags: the container may keep the address when its endpoint is gone.
const IPCacheAdopted uint32 = 1

// PolicyRef is the policy of an endpoint for one direction.
type PolicyRef struct {
	Table     uint64
	Scope     uint64
	ClassLens uint32 // lens mask for the classes of the scope
	AnyLens   uint32
	Flags     uint32
	BaseLens  uint32 // lens mask for base classes
}

// EndpointKey is the interface number of the host side. It can change with a reboot, so
// desired tables use the endpoint's id instead.
type EndpointKey struct {
	Ifindex uint32
}

// EndpointAdopted is a flag of EndpointValue. Somebody else made the interface, and a
// bridge or the host's network stack forwards its packets.
const EndpointAdopted uint16 = 1 << 0

// EndpointLeaves is another flag. The interface will lose its programs soon, so the proxies
// close their connections with the container as soon as no request is waiting.
const EndpointLeaves uint16 = 1 << 1

// Flags of EndpointValue that decide about protocols without ports, such as GRE. No policy row does.
const (
	EndpointPortless      uint16 = 1 << 2 // the cluster has enabled these protocols
	EndpointSelected      uint16 = 1 << 3 // a policy selects the endpoint, so they are dropped
	EndpointAuditSelected uint16 = 1 << 4 // a policy in audit mode selects it, so they are reported
)

// EndpointStrict is a flag of the node's own row. Its rules then also hold for its containers, for its open connections,
// and for strangers at the ports that nodes use among each other.
const EndpointStrict uint16 = 1 << 5

// EndpointValue contains everything that the programs know about a local endpoint.
type EndpointValue struct {
	ID       uint32
	Identity uint32
	Egress   PolicyRef
	Ingress  PolicyRef
	IPv4     [4]byte
	MAC      [6]byte
	Flags    uint16
	IPv6     [16]byte
	_        uint32
}

// ClassKey identifies a peer in a scope.
type ClassKey struct {
	Scope uint64
	Peer  uint64
}

// ClassValue is the class of the peer.
type ClassValue struct {
	Class uint64
}

// PolicyKey identifies a policy row.
type PolicyKey struct {
	Table    uint64
	Class    uint64
	PortBE   [2]byte
	Protocol uint8
	PortBits uint8
	_        uint32
}

// PolicyDNS is a flag of an allowing PolicyValue. Packets go to the DNS proxy and nowhere
// else.
const PolicyDNS uint8 = 1 << 0

// PolicyL7 is another flag. Packets go to the proxy for requests.
const PolicyL7 uint8 = 1 << 2

// PolicyPlain is another flag. Everything passes, whatever the rows with PolicyL7 say. The
// rule that allows the local host has it, and a rule for DNS names in the Admin tier.
const PolicyPlain uint8 = 1 << 3

// PolicyOverrides is a flag of a row for DNS names that allows. It replaces what the rows for the peer say, even a deny.
// Of several such rows, those with PolicyAudited count only if all have it.
const PolicyOverrides uint8 = 1 << 4

// PolicyAudited is a flag of a PolicyValue with the verdict allow or none. A deny rule of a
// policy in audit mode also applies to the row.
const PolicyAudited uint8 = 1 << 1

// PolicyValue is the value of a policy row.
type PolicyValue struct {
	Row     uint64
	Verdict Verdict
	Flags   uint8
	_       [6]uint8
}

// FQDNPairs is how many classes an address can have for one endpoint.
const FQDNPairs = 8

// FQDNKey is an address that an endpoint learned from DNS.
type FQDNKey struct {
	Endpoint uint32 // id of the endpoint
	Addr     Addr
}

// FQDNValue contains the classes whose rows apply to the address, and until when a new flow
// may use each of them. Class 0 means an unused place.
type FQDNValue struct {
	Class          [FQDNPairs]uint64
	ExpiresSeconds [FQDNPairs]uint32 // on CLOCK_MONOTONIC
}

// Proxy is the only element of the map proxy. It contains the ports of the proxies, which
// write it themselves. If a port is zero, no packets are sent to that proxy.
type Proxy struct {
	PortBE    [2]byte // UDP and TCP, at the wildcard address of both families
	OwnPortBE [2]byte // the same, at the ProxyAddress of each endpoint
	L7PortBE  [2]byte // TCP, for the proxy for requests
	_         [2]uint8
}

// ProxyAddress returns the address at which the DNS proxy receives the questions of an
// endpoint. No host has this address, and packets reach it only if a program delivers them.
// Endpoint 0 stands for all endpoints without their own sockets, and has the wildcard
// address.
func ProxyAddress(endpoint uint32, v6 bool) netip.Addr {
	switch {
	case endpoint == 0 && v6:
		return netip.IPv6Unspecified()
	case endpoint == 0:
		return netip.IPv4Unspecified()
	case v6:
		a := [16]byte{0: 0x01}
		binary.BigEndian.PutUint32(a[12:], endpoint)
		return netip.AddrFrom16(a)
	}
	var a [4]byte
	binary.BigEndian.PutUint32(a[:], 0xf0000000|endpoint)
	return netip.AddrFrom4(a)
}

// Marks of packets and sockets, within MarkMask. Packets with MarkToProxy use a routing
// table that leads to the local host, and those with MarkByTunnel one that leads to other
// nodes. The marks of the proxy are the same as in Cilium. Packets with MarkServed are not
// tracked by the kernel's connection tracking.
const (
	MarkMask      = 0xf00
	MarkReply     = 0x100 // of a container, and needs no masquerade
	MarkToProxy   = 0x200
	MarkStraight  = 0x400 // between nodes, and checked by the programs
	MarkByHost    = 0x500 // the same, in the host's network stack
	MarkByTunnel  = 0x600
	MarkAdopted   = 0x700
	MarkServed    = 0x900
	MarkFromProxy = 0xb00
	MarkProbe     = 0xc00 // a socket of the node that connects to a service reaches its own port at the loopback
	// MarkAdmitted is on packets from outside that belong to a published port, reply to a container, or come from a node.
	MarkAdmitted = MarkProbe
	// MarkScout is on the untranslated copy of a packet for a published port.
	MarkScout = 0xf00
	// MarkAnswers is set in addition to MarkFromProxy on sockets with which the proxy talks
	// to containers, not to servers.
	MarkAnswers = 0x10
	ProxyTable  = 2004
	TunnelTable = 2006
	SlaveTable  = 2007
)

// Generations is the only element of the map generations.
type Generations struct {
	Slot [GenerationSlots]uint32
}

// Config is the only element of the map config. A new map contains the zero Config, which
// lets no packet pass.
type Config struct {
	GatewayMAC            [6]byte // MAC address of the host side of every veth pair
	EnableIPv4            bool
	EnableIPv6            bool
	NewFlowEvents         bool   // send an EventNewFlow for each allowed flow
	Handover              bool   // has no effect
	IPVS                  bool   // the host has the addresses of services, for kube-proxy
	Passive               bool   // containers have no programs, so the tunnel must not reach them
	TCPEstablishedSeconds uint32 // for TCP and SCTP
	TCPSynSeconds         uint32 // until the first reply
	TCPClosingSeconds     uint32 // after a RST, or a FIN from both sides
	OtherSeconds          uint32
}

// DefaultConfig returns a Config with both address families enabled. An idle TCP connection lasts a day, as with
// kube-proxy. The other lifetimes are those of Cilium.
func DefaultConfig(gatewayMAC [6]byte) Config {
	return Config{
		GatewayMAC:            gatewayMAC,
		EnableIPv4:            true,
		EnableIPv6:            true,
		TCPEstablishedSeconds: 24 * 60 * 60,
		TCPSynSeconds:         60,
		TCPClosingSeconds:     10,
		OtherSeconds:          60,
	}
}

// FragmentKey is a datagram that arrives in fragments at one hook.
type FragmentKey struct {
	Src       Addr
	Dst       Addr
	ID        uint32 // in network byte order
	Ifindex   uint32
	Protocol  uint8 // 0 for IPv6
	Direction Direction
	Outside   uint8 // the fragment came from outside the node
	_         uint8
}

// FragmentValue contains what the first fragment showed, if Known is not 0.
type FragmentValue struct {
	ExpiresSeconds uint32 // on CLOCK_MONOTONIC
	SrcPortBE      [2]byte
	DstPortBE      [2]byte
	PolicyPortBE   [2]byte
	Protocol       uint8
	Flags          uint8
	ICMPType       uint8
	ICMPCode       uint8
	Known          uint8
	_              uint8
}

// PartialRoom is how many fragments of incomplete datagrams all containers together can
// have. One container can have half of that.
const PartialRoom = 900

// PartialValue is a datagram of which a container has not sent all fragments yet.
type PartialValue struct {
	Next   uint32 // offset at which the next fragment begins
	Charge uint32 // what its holder was charged
}

// HeldSlots is the size of the map held, and HeldBytes the size of the longest frame in it.
const (
	HeldSlots uint32 = 256
	HeldBytes uint32 = 9216
)

// HeldValue is a fragment that came before the first one.
type HeldValue struct {
	State          uint32 // 0 free, 1 busy, 2 full
	ExpiresSeconds uint32
	Length         uint32
	_              uint32
	Key            FragmentKey
	_              uint32
	Frame          [HeldBytes]byte
}

// Clock is the only element of the map clock.
type Clock struct {
	MonotonicSeconds uint32
	Jiffy            uint32 // the jiffy in which MonotonicSeconds was read
}

// Device contains the MAC address of an interface of the node, by interface number. With
// it, a packet can be delivered as if it had arrived at that interface.
type Device struct {
	MAC [6]byte
	_   [2]uint8
}

// CounterSlots is the size of the map counters. CounterLostEvents is the index of the
// counter for events that did not fit into the ring buffer.
const (
	CounterSlots      uint32 = 512
	CounterLostEvents uint32 = 510
	counterAudited    uint32 = 496
)

// CounterIndex returns the index in the map counters for r and d.
func CounterIndex(r Reason, d Direction) uint32 { return uint32(r)*2 + uint32(d) }

// AuditedIndex returns the index of the counter for first packets that passed in audit
// mode. r is PolicyDefaultDeny or PolicyDenied.
func AuditedIndex(r Reason, d Direction) uint32 { return counterAudited + CounterIndex(r, d) }

// CounterValue is the value of a counter on one CPU.
type CounterValue struct {
	Packets uint64
	Bytes   uint64
}

// EventType is the type of a ring buffer record.
type EventType uint8

// Event types.
const (
	EventDrop    EventType = 1
	EventNewFlow EventType = 2
	EventClosed  EventType = 3
	EventAudited EventType = 4 // passed in audit mode; the reason says why it would have been dropped
)

// Event is a ring buffer record.
type Event struct {
	TimeNS      uint64 // on the boot clock
	Row         uint64
	Table       uint64
	SrcPeer     uint64
	DstPeer     uint64
	Src         Addr
	Dst         Addr
	SrcPortBE   [2]byte
	DstPortBE   [2]byte
	Length      uint32
	Endpoint    uint32
	Ifindex     uint32
	Type        EventType
	Direction   Direction
	Protocol    uint8
	Reason      Reason
	EtherTypeBE [2]byte
	DSCP        uint16 // of the IP header; bit 8 says that the packet can only be the first of a flow, bit 9 that it continues a connection
}
