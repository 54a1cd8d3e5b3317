package dataplane

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cilium/ebpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/dataplane/internal/netspace"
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
	want, err := d.serviceIPs(addrs)
	if err != nil {
		return err
	}
	d.node.Pins.Lock()
	had := d.services.unserved
	d.node.Pins.Unlock()
	if had.flows == 0 && maps.Equal(had.addrs, want) {
		return nil
	}
	flows, err := d.keptHostFlows(addrs, want)
	if err != nil {
		return err
	}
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

// ChangeServiceAddresses is SetServiceAddresses for some addresses, after a call of it. It reads no others.
func (d *Dataplane) ChangeServiceAddresses(some map[netip.Addr]bool, gone []netip.Addr) error {
	want, err := d.serviceIPs(some)
	if err != nil {
		return err
	}
	d.node.Pins.Lock()
	had := d.services.unserved.addrs
	d.node.Pins.Unlock()
	differs := len(gone) > 0
	for a, kind := range want {
		old, known := had[a]
		differs = differs || !known || old != kind
	}
	if !differs {
		return nil
	}
	var removed []abi.Addr
	for _, a := range gone {
		if _, isOwn := want[abi.AddrFrom(a)]; !isOwn {
			removed = append(removed, abi.AddrFrom(a))
		}
	}
	flows, err := d.keptHostFlows(some, want)
	if err != nil {
		return err
	}
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	if d.uplinks.Programs() == nil || had == nil {
		return nil
	}
	if err := putAll("host_flows", d.objs.Maps()["host_flows"], flows); err != nil { // first, or they would be reset
		return err
	}
	d.services.unserved.flows += len(flows)
	ips := d.objs.Maps()["service_ips"]
	if err := errors.Join(bpfmap.Delete("service_ips", ips, removed), putAll("service_ips", ips, want)); err != nil {
		d.services.unserved.addrs = nil // so SetServiceAddresses reads the map
		return err
	}
	for _, a := range removed {
		delete(had, a)
	}
	maps.Copy(had, want)
	return nil
}

func putAll[K comparable, V any](name string, m *ebpf.Map, rows map[K]V) error {
	keys, values := make([]K, 0, len(rows)), make([]V, 0, len(rows))
	for k, v := range rows {
		keys, values = append(keys, k), append(values, v)
	}
	_, err := bpfmap.Put(name, m, keys, values)
	return err
}

// serviceIPs returns the rows for some addresses of services, and for those of this node.
func (d *Dataplane) serviceIPs(addrs map[netip.Addr]bool) (map[abi.Addr]uint8, error) {
	own, err := d.node.Addrs(context.Background(), nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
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
	return want, nil
}

// keptHostFlows returns the connections that the host has at these addresses, or at its node ports.
func (d *Dataplane) keptHostFlows(addrs map[netip.Addr]bool, want map[abi.Addr]uint8) (map[abi.NATKey]bool, error) {
	flows, err := d.hostFlows() // slow, so without the lock
	if err != nil {
		return nil, err
	}
	c, err := d.objs.GetServiceConfig()
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(flows, func(k abi.NATKey, _ bool) bool {
		_, service := addrs[k.Dst.Addr()]
		if port := binary.BigEndian.Uint16(k.DstPortBE[:]); want[k.Dst] == addressOwn {
			service = service || (port >= c.NodePortMin && port <= c.NodePortMax)
		}
		return !service || k.Protocol == unix.IPPROTO_UDP // the programs take over UDP flows
	})
	return flows, nil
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
		return conntrack.EachDNAT(func(protocol uint8, from, to netip.AddrPort) {
			k := abi.NATKey{Src: abi.AddrFrom(from.Addr()), Dst: abi.AddrFrom(to.Addr()), Protocol: protocol}
			k.SrcPortBE, k.DstPortBE = portBE(from), portBE(to)
			flows[k] = true
		})
	})
	return flows, err
}
