package dataplane

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/tracked"
)

// unservedState is what this run has written for bpf/include/uplink/unserved.h.
type unservedState struct {
	addrs map[abi.Addr]uint8
	flows int
}

// The values of the map service_ips: enum address_use.
const (
	addressShared uint8 = iota
	addressExclusive
	addressOwn
)

// SetServiceAddresses says which addresses services have. True means that no machine can have the address. The node
// refuses packets from outside for them that it cannot serve. Call it after [Dataplane.ServeServices], when the addresses
// change, and every few seconds, but not concurrently.
func (d *Dataplane) SetServiceAddresses(addrs map[netip.Addr]bool) error {
	own, err := d.node.Addrs(context.Background(), nil, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("addresses: %w", err)
	}
	want := make(map[abi.Addr]uint8, len(addrs))
	for a, exclusive := range addrs {
		want[abi.AddrFrom(a)] = addressShared
		if exclusive {
			want[abi.AddrFrom(a)] = addressExclusive
		}
	}
	for _, a := range own {
		if a.IP.IsGlobalUnicast() {
			want[abi.AddrFrom(netspace.AddrOf(a.IP))] = addressOwn
		} else {
			delete(want, abi.AddrFrom(netspace.AddrOf(a.IP)))
		}
	}
	d.node.Pins.Lock()
	had := d.services.unserved
	d.node.Pins.Unlock()
	if had.flows == 0 && maps.Equal(had.addrs, want) {
		return nil
	}
	flows, err := d.hostFlows() // slow, so without the lock
	if err != nil {
		return err
	}
	c, err := d.objs.GetServiceConfig()
	if err != nil {
		return err
	}
	maps.DeleteFunc(flows, func(k abi.NATKey, _ bool) bool {
		_, service := addrs[k.Dst.Addr()]
		if port := binary.BigEndian.Uint16(k.DstPortBE[:]); want[k.Dst] == addressOwn {
			service = service || (port >= c.NodePortMin && port <= c.NodePortMax)
		}
		return !service || k.Protocol == unix.IPPROTO_UDP // the programs take over UDP flows
	})
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	if d.uplinks.Programs() == nil {
		return nil
	}
	ips, kept := d.objs.Maps()["service_ips"], d.objs.Maps()["host_flows"]
	if _, err = bpfmap.Sync("host_flows", kept, flows); err == nil { // first, or they would be reset
		_, err = bpfmap.Sync("service_ips", ips, want)
	}
	if err == nil {
		d.services.unserved = unservedState{want, len(flows)}
	}
	return err
}

// forgetStaleAddresses empties the map service_ips if the node does not serve services yet. Meanwhile, kube-proxy may
// have accepted connections that the map host_flows lacks.
func (d *Dataplane) forgetStaleAddresses() error {
	serves, err := d.Serves()
	if err == nil && !serves {
		_, err = bpfmap.Sync("service_ips", d.objs.Maps()["service_ips"], map[abi.Addr]uint8{})
	}
	return err
}

// hostFlows returns the flows whose destination the host's connection tracking translates, as it does for kube-proxy.
func (d *Dataplane) hostFlows() (map[abi.NATKey]bool, error) {
	flows := map[abi.NATKey]bool{}
	err := d.node.Do(func() error {
		return tracked.EachTranslated(func(protocol uint8, from, to netip.AddrPort) {
			k := abi.NATKey{Src: abi.AddrFrom(from.Addr()), Dst: abi.AddrFrom(to.Addr()), Protocol: protocol}
			k.SrcPortBE, k.DstPortBE = portBE(from), portBE(to)
			flows[k] = true
		})
	})
	return flows, err
}
