package uplink

import "github.com/vishvananda/netlink"

// stacks says which interfaces lie on which others.
type stacks struct {
	// covered are the interfaces from which the host gets no packet of another machine. It gets them from the interface
	// above: a bridge, a bond, the synthetic NIC of a virtual function, or a macvlan in the mode passthru.
	covered map[int]bool
	// below has the lower interface of each other macvlan. That one also answers ARP for the macvlan's addresses.
	below map[int]int
}

func stacksOf(links []netlink.Link) stacks {
	s := stacks{covered: map[int]bool{}, below: map[int]int{}}
	vrfs := map[int]bool{}
	for _, l := range links {
		vrfs[l.Attrs().Index] = isVRF(l)
	}
	for _, l := range links {
		if master := l.Attrs().MasterIndex; master != 0 && !vrfs[master] {
			s.covered[l.Attrs().Index] = true
		}
		macvlan, ok := l.(*netlink.Macvlan)
		switch {
		case !ok || macvlan.NetNsID >= 0: // its lower interface is in another namespace
		case macvlan.Mode == netlink.MACVLAN_MODE_PASSTHRU:
			s.covered[macvlan.ParentIndex] = true
		default:
			s.below[macvlan.Index] = macvlan.ParentIndex
		}
	}
	return s
}

// isVRF reports whether an interface is a VRF. Packets of other machines pass only the hooks of its ports. Its own hooks see
// what the host sends to itself, like those of the loopback.
func isVRF(l netlink.Link) bool { return l.Type() == "vrf" }
