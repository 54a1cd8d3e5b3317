package record

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
)

// Key identifies a record of either family.
type Key struct {
	Addr     [2]abi.Addr // side 0 has the lower address and port
	PortBE   [2][2]byte
	Protocol uint8
	Zone     uint8 // 1: a connection of a proxy
}

// KeyOf returns the key of a flow, and the side of src in it.
func KeyOf(src, dst netip.AddrPort, protocol uint8) (k Key, side uint32) {
	if src.Compare(dst) > 0 {
		side = 1
	}
	k.Addr[side], k.PortBE[side] = abi.AddrFrom(src.Addr()), PortBE(src.Port())
	k.Addr[1-side], k.PortBE[1-side] = abi.AddrFrom(dst.Addr()), PortBE(dst.Port())
	k.Protocol = protocol
	return k, side
}

// Key4 converts a key of the map ct4.
func Key4(k *abi.CT4Key) Key {
	addrs := [2]abi.Addr{abi.AddrFrom(netip.AddrFrom4(k.Addr[0])), abi.AddrFrom(netip.AddrFrom4(k.Addr[1]))}
	return Key{addrs, k.PortBE, k.Protocol, k.Zone}
}

// Key6 converts a key of the map ct6.
func Key6(k *abi.CT6Key) Key {
	return Key{[2]abi.Addr{k.Addr[0], k.Addr[1]}, k.PortBE, k.Protocol, k.Zone}
}

// End returns the address and port of a side.
func (k Key) End(side uint32) netip.AddrPort { return End(k.Addr[side], k.PortBE[side]) }

// Family returns 0 for IPv4, and 1 for IPv6.
func (k Key) Family() int {
	if k.Addr[0].Addr().Is4() {
		return 0
	}
	return 1
}

// Sizes of the parts of a key in the kernel.
const (
	ipv4Bytes = 4
	ipv6Bytes = 16
	tailBytes = 8 // ports, protocol, zone and padding
)

// Bytes returns the key as the map of its family has it.
func (k Key) Bytes() []byte {
	from := 0
	if k.Family() == 0 {
		from = ipv6Bytes - ipv4Bytes
	}
	b := make([]byte, 0, 2*ipv6Bytes+tailBytes)
	b = append(b, k.Addr[0][from:]...)
	b = append(b, k.Addr[1][from:]...)
	return append(b, k.PortBE[0][0], k.PortBE[0][1], k.PortBE[1][0], k.PortBE[1][1], k.Protocol, k.Zone, 0, 0)
}

// Link is a value of the map nat. It leads a translated packet to its record.
type Link struct {
	Flow  [2*ipv6Bytes + tailBytes]byte
	IPv4  uint32
	Taken uint32
}

// LinkTo returns a link to the record with a key.
func LinkTo(k Key) Link {
	l := Link{IPv4: uint32(1 - k.Family())}
	copy(l.Flow[:], k.Bytes())
	return l
}

// Key returns the key of the record to which l leads.
func (l *Link) Key() (k Key) {
	size := ipv6Bytes
	if l.IPv4 != 0 {
		size = ipv4Bytes
	}
	tail := l.Flow[2*size:]
	for side := range k.Addr {
		a, _ := netip.AddrFromSlice(l.Flow[side*size:][:size])
		k.Addr[side], k.PortBE[side] = abi.AddrFrom(a), [2]byte(tail[2*side:])
	}
	k.Protocol, k.Zone = tail[4], tail[5]
	return k
}

// Links returns the keys in the map nat that lead to r: for requests to its service, and for replies to its translated
// source. They are those of request_key_of() and return_key_of() in bpf/include/track/record.h.
func (r *Record) Links(protocol uint8) (keys []abi.NATKey) {
	if r.Has(Requested) && !r.Has(Detour) {
		keys = append(keys, r.RequestKey(protocol))
	}
	if r.Has(SNAT) {
		keys = append(keys, r.ReturnKey(protocol))
	}
	return keys
}

// RequestKey returns the addresses of the client's packets to its service.
func (r *Record) RequestKey(protocol uint8) abi.NATKey {
	k := abi.NATKey{Src: r.Client, Dst: r.Service, SrcPortBE: r.FirstPortBE, DstPortBE: r.ServicePortBE, Protocol: protocol}
	if r.Has(abi.CTService) {
		k.Hook = abi.NATFromClient
	}
	return k
}

// ReturnKey returns the addresses of the replies to the translated source.
func (r *Record) ReturnKey(protocol uint8) abi.NATKey {
	k := abi.NATKey{Src: r.Backend, Dst: r.Node, SrcPortBE: r.BackendPortBE, DstPortBE: r.NodePortBE, Protocol: protocol}
	if IsICMP(protocol) {
		k.SrcPortBE = r.NodePortBE
	}
	if r.Has(abi.CTService) && r.Client == r.Backend {
		k.Hook = abi.NATFromClient
	}
	return k
}
