package hostnet

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/internal/x/netdump"
)

// ipvsDevice has the addresses of all services if kube-proxy uses IPVS. They do not belong to the host.
const ipvsDevice = "kube-ipvs0"

// Addresses returns the addresses at which containers can reach the host, sorted, with the link-local ones first.
// IPv6 link-local addresses are left out, because they are valid only on their own interface.
func Addresses() ([]netip.Addr, error) {
	all, err := listAddresses()
	if err != nil {
		return nil, err
	}
	ipvs := 0
	if l, err := netlink.LinkByName(ipvsDevice); err == nil { // most hosts lack it
		ipvs = l.Attrs().Index
	}
	var linkLocal, global []netip.Addr
	for _, a := range all {
		addr, _ := netip.AddrFromSlice(a.IP)
		switch addr = addr.Unmap(); {
		case addr.Is4() && addr.IsLinkLocalUnicast():
			linkLocal = append(linkLocal, addr)
		case addr.IsGlobalUnicast() && a.LinkIndex != ipvs:
			global = append(global, addr)
		}
	}
	slices.SortFunc(linkLocal, netip.Addr.Compare)
	slices.SortFunc(global, netip.Addr.Compare)
	return slices.Compact(append(linkLocal, global...)), nil
}

// LinkLocal returns the host's IPv6 link-local addresses that other machines may see, sorted. It leaves out the ports
// of bridges and bonds, and the veth pairs without another address, which lead to containers.
func LinkLocal() ([]netip.Addr, error) {
	all, err := listAddresses()
	if err != nil {
		return nil, err
	}
	hasGlobal := map[int]bool{}
	for _, a := range all {
		hasGlobal[a.LinkIndex] = hasGlobal[a.LinkIndex] || a.IP.IsGlobalUnicast()
	}
	var found []netip.Addr
	for _, a := range all {
		addr, _ := netip.AddrFromSlice(a.IP)
		if addr.Unmap().Is4() || !addr.IsLinkLocalUnicast() {
			continue
		}
		if !hasGlobal[a.LinkIndex] {
			if l, err := netlink.LinkByIndex(a.LinkIndex); err != nil || l.Type() == "veth" || l.Attrs().MasterIndex != 0 {
				continue // after an error, it was just removed
			}
		}
		found = append(found, addr)
	}
	slices.SortFunc(found, netip.Addr.Compare)
	return slices.Compact(found), nil
}

func listAddresses() ([]netlink.Addr, error) {
	all, err := netdump.Whole(context.Background(), func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("the host's addresses: %w", err)
	}
	return all, nil
}
