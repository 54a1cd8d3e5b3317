package datapath

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// NATRow translates one direction of a flow at one hook.
type NATRow struct {
	Hook     abi.NATHook
	Protocol uint8
	// Src and Dst are those of the packet before the translation, NewSrc and NewDst after it.
	Src, Dst, NewSrc, NewDst netip.AddrPort
	// ExpiresIn is the remaining time. 0 or less: the row has expired.
	ExpiresIn time.Duration
	// Assured says that the flow is established, so other flows cannot evict it.
	Assured bool
}

// Compare sorts rows by protocol, source, destination and hook.
func (r NATRow) Compare(o NATRow) int {
	return cmp.Or(cmp.Compare(r.Protocol, o.Protocol), r.Src.Compare(o.Src), r.Dst.Compare(o.Dst), cmp.Compare(r.Hook, o.Hook))
}

// NATUse says how much of the room for NAT is in use.
type NATUse struct {
	// Assured counts the links of established flows. Unassured counts those of the others, unless they have ended.
	Assured, Unassured MapUse
	// Forwarded is the backend with the fewest free source ports for forwarded clients. Masqueraded is the
	// destination with the fewest for containers.
	Forwarded, Masqueraded PortUse
}

// PortUse says how many source ports are taken for one destination. The zero value means that none is.
type PortUse struct {
	Protocol    uint8
	Destination netip.AddrPort // for ICMP, the port is 0
	Used, Room  int
}

// Pressure returns the part of the ports that is taken, from 0 to 1.
func (u PortUse) Pressure() float64 { return MapUse{Used: u.Used, Room: u.Room}.Pressure() }

// Pressure returns the part of the room that is used, from 0 to 1.
func (u MapUse) Pressure() float64 { return min(float64(u.Used)/float64(max(u.Room, 1)), 1) }

// lruSlack is how many free entries of an LRU map each CPU can reserve (LOCAL_FREE_TARGET
// of kernel/bpf/bpf_lru_list.c). When only these are left, the map evicts live entries.
const lruSlack = 128

// LRURoom returns how many entries of an LRU map can be used before it evicts one.
func LRURoom(entries uint32, cpus int) uint32 {
	return entries - min(max(uint32(cpus)*lruSlack, entries/8), entries/2)
}
