package hostnet

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Address is an address of one of the host's interfaces.
type Address struct {
	netip.Prefix      // the address, with the length of its network
	Link         int  // index of the interface
	Loopback     bool // the interface is the loopback
	NoCarrier    bool // the interface is down, or is a bridge without ports
	Temporary    bool // an IPv6 address that the host replaces every day (RFC 8981)
}

// Host has the addresses that a node may announce, at one moment.
type Host struct {
	// Addresses are the global addresses. The likelier other machines use one, the earlier it comes.
	Addresses []Address
	// Source returns the source address of the host's connections to a destination; zero: there is no route.
	Source func(to netip.Addr) netip.Addr
}

// Read returns the host's global addresses, except those for which skip returns true.
func Read(skip func(netip.Addr) bool) (Host, error) {
	all, err := listAddresses()
	if err != nil {
		return Host{}, err
	}
	h, links := Host{Source: routeSource}, map[int]*netlink.LinkAttrs{}
	for i := range all {
		a := &all[i]
		addr, _ := netip.AddrFromSlice(a.IP)
		addr = addr.Unmap()
		if !addr.IsGlobalUnicast() || skip(addr) {
			continue
		}
		if links[a.LinkIndex] == nil {
			l, err := netlink.LinkByIndex(a.LinkIndex)
			if errors.As(err, new(netlink.LinkNotFoundError)) {
				continue // it was just removed
			}
			if err != nil {
				return Host{}, fmt.Errorf("interface of %s: %w", addr, err)
			}
			links[a.LinkIndex] = l.Attrs()
		}
		if l := links[a.LinkIndex]; l.Name != ipvsDevice {
			bits, _ := a.Mask.Size()
			h.Addresses = append(h.Addresses, Address{
				Prefix:    netip.PrefixFrom(addr, bits),
				Link:      a.LinkIndex,
				Loopback:  l.RawFlags&unix.IFF_LOOPBACK != 0,
				NoCarrier: l.RawFlags&unix.IFF_LOWER_UP == 0,
				Temporary: addr.Is6() && a.Flags&unix.IFA_F_TEMPORARY != 0,
			})
		}
	}
	slices.SortStableFunc(h.Addresses, func(a, b Address) int { return cmp.Compare(a.rank(), b.rank()) })
	return h, nil
}

// rank is lower for addresses that other machines are more likely to use. A host that is routed by BGP has its address
// on the loopback, and only small networks on its links.
func (a Address) rank() int {
	const linkBits = 2 // a /30 has room for only two hosts
	switch {
	case a.NoCarrier || a.Temporary:
		return 3
	case a.Loopback:
		return 1
	case a.Addr().BitLen()-a.Bits() <= linkBits:
		return 2
	}
	return 0
}

func routeSource(to netip.Addr) netip.Addr {
	routes, err := netlink.RouteGet(to.AsSlice()) // there is no route
	if err != nil || len(routes) == 0 {
		return netip.Addr{}
	}
	source, _ := netip.AddrFromSlice(routes[0].Src)
	return source.Unmap()
}

// first returns the first address that matches.
func (h Host) first(match func(Address) bool) (Address, bool) {
	if i := slices.IndexFunc(h.Addresses, match); i >= 0 {
		return h.Addresses[i], true
	}
	return Address{}, false
}

func (h Host) find(addr netip.Addr) (Address, bool) {
	return h.first(func(a Address) bool { return a.Addr() == addr })
}

// Has reports whether an interface has the address.
func (h Host) Has(addr netip.Addr) bool {
	_, ok := h.find(addr)
	return ok
}

// All returns the addresses in the order of [Host.Addresses].
func (h Host) All() []netip.Addr {
	all := make([]netip.Addr, len(h.Addresses))
	for i, a := range h.Addresses {
		all[i] = a.Addr()
	}
	return all
}

// OtherFamily returns the first of the candidates that is on the same interface as addr, but of the other address
// family; zero: there is none.
func (h Host) OtherFamily(addr netip.Addr, candidates []netip.Addr) netip.Addr {
	own, ok := h.find(addr)
	for _, c := range candidates {
		a, has := h.find(c)
		sameLink := ok && has && a.Link == own.Link
		if sameLink && c.Is4() != addr.Is4() && !a.Temporary {
			return c
		}
	}
	return netip.Addr{}
}
