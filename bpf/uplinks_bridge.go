package bpf

import (
	"errors"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
)

// noteBridge tells the programs whether an interface is a bridge, or is stacked on one. See include/uplink/bridge.h.
func (u *Uplinks) noteBridge(ifindex int) error {
	isStacked := func(l netlink.Link) bool { return l.Type() == "vlan" || l.Type() == "macvlan" }
	l, err := netlink.LinkByIndex(ifindex)
	for err == nil && isStacked(l) && l.Attrs().NetNsID < 0 {
		l, err = netlink.LinkByIndex(l.Attrs().ParentIndex)
	}
	if err != nil {
		return err
	}
	bridges := u.collection.Maps["bridges"]
	if l.Type() == "bridge" {
		return bridges.Put(uint32(ifindex), uint8(1))
	}
	if err := bridges.Delete(uint32(ifindex)); !errors.Is(err, ebpf.ErrKeyNotExist) {
		return err
	}
	return nil
}
