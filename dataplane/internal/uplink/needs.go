package uplink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// AttachForServices attaches the programs to the interfaces of services, and detaches them where nobody needs them.
func (s *Set) AttachForServices(devices []Device, containerPrefix string) error {
	s.serviceLinks = nil
	for _, u := range devices {
		s.serviceLinks = append(s.serviceLinks, u.Index)
	}
	s.containerPrefix = containerPrefix
	return s.attachUplinks(true)
}

// AttachForHostPolicy is AttachForServices, and also attaches the programs to all other interfaces that may lead outside.
func (s *Set) AttachForHostPolicy(devices []Device, containerPrefix string) error {
	s.hostPolicy = true
	return s.AttachForServices(devices, containerPrefix)
}

// EthernetLinks returns the interfaces of services whose programs can answer ARP.
func (s *Set) EthernetLinks() []int {
	return slices.DeleteFunc(slices.Clone(s.serviceLinks), func(i int) bool { return s.devices[i] != ethernetPrograms })
}

// StopServices says that services need no interface any more. It detaches the programs, unless they have other tasks too.
func (s *Set) StopServices(ipvlan bool) error {
	s.serviceLinks = nil
	host, errHost := s.HasHostPolicy()
	tunnel, errTunnel := s.node.Objs.GetOverlay()
	hasOtherTasks := host || ipvlan || tunnel != (abi.Overlay{})
	if err := errors.Join(errHost, errTunnel); err != nil || hasOtherTasks {
		return err
	}
	s.Close()
	return s.node.Do(func() error {
		devices, err := s.node.Objs.AttachedUplinks()
		for _, ifindex := range devices {
			err = errors.Join(err, s.node.Objs.DetachUplink(ifindex))
		}
		return err
	})
}

// AttachMaster attaches programs to the master that mark packets from outside for the containers' programs. At its first
// call it keeps the programs of the previous agent, because the new ones do not know yet what to translate. With first
// (there were no slaves before), it always attaches. It locks the pins itself.
func (s *Set) AttachMaster(master int, first bool) error {
	s.node.Pins.Lock()
	defer s.node.Pins.Unlock()
	start := s.master == 0
	s.master = master
	if start && !first {
		var there []int
		if err := s.node.Do(func() (err error) { there, err = s.node.Objs.AttachedUplinks(); return err }); err != nil {
			return err
		}
		if slices.Contains(there, master) {
			return nil
		}
	}
	return s.attachUplinks(false)
}

// AddressedLinks returns the interfaces that have a global address.
func AddressedLinks(addrs []netlink.Addr) (links []int) {
	for _, a := range addrs {
		if netspace.AddrOf(a.IP).IsGlobalUnicast() && !slices.Contains(links, a.LinkIndex) {
			links = append(links, a.LinkIndex)
		}
	}
	return links
}

// AttachAtNewAddresses attaches the programs to interfaces that have an address but none yet, if there is a tunnel.
// It locks the pins itself.
func (s *Set) AttachAtNewAddresses(ctx context.Context) error {
	s.node.Pins.Lock()
	defer s.node.Pins.Unlock()
	if tunnel, err := s.node.Objs.GetOverlay(); err != nil || (tunnel == (abi.Overlay{}) && len(s.addressedLinks) == 0) {
		return err
	}
	addrs, err := s.node.Addrs(ctx, nil, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("network between nodes: addresses: %w", err)
	}
	now := AddressedLinks(addrs)
	if slices.Equal(now, s.addressedLinks) {
		return nil
	}
	s.addressedLinks, s.nodesCheckedAt = now, time.Time{} // the next check tries again
	return s.attachMissingUplinks()
}

// nativeCheckInterval is how often the agent checks that the programs are still on the interfaces.
const nativeCheckInterval = 10 * time.Second

// AttachBetweenNodes attaches the programs to interfaces that receive packets from other nodes
// without the tunnel. Services use the same programs. It locks the pins itself.
func (s *Set) AttachBetweenNodes(native, addressed []int) error {
	s.node.Pins.Lock()
	defer s.node.Pins.Unlock()
	if slices.Equal(s.nativeLinks, native) && slices.Equal(s.addressedLinks, addressed) && time.Since(s.nodesCheckedAt) < nativeCheckInterval {
		return nil
	}
	s.nativeLinks, s.addressedLinks, s.nodesCheckedAt = native, addressed, time.Time{}
	if err := s.attachUplinks(false); err != nil {
		return fmt.Errorf("network between nodes: %w", err)
	}
	s.nodesCheckedAt = time.Now()
	return nil
}
