package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/uplink"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// SetAlwaysOpenPorts sets the ports that nodes use among each other. No policy for nodes can close
// them between nodes.
func (d *Dataplane) SetAlwaysOpenPorts(cluster, tunnel uint16) error {
	var k abi.KeptOpen
	binary.BigEndian.PutUint16(k.ClusterBE[:], cluster)
	binary.BigEndian.PutUint16(k.TunnelBE[:], tunnel)
	return d.objs.SetKeptOpen(k)
}

// SetHostFirewall says whether the cluster port is also open to machines that are no nodes. It also tells the programs
// which ports the host gives to its own clients.
func (d *Dataplane) SetHostFirewall(admitsAnybody bool) error {
	var f abi.HostFirewall
	if admitsAnybody {
		f.AdmitsAnybody = 1
	}
	err := d.node.Do(func() error {
		low, _, err := localPorts()
		f.FirstEphemeral = uint16(low)
		return err
	})
	return errors.Join(err, d.objs.SetHostFirewall(f))
}

// AttachHostPolicy attaches the programs for policies of the node itself to all interfaces that may lead
// to other machines, whatever s.Devices is. It leaves programs that are attached already. Call it again when the node's
// addresses or interfaces may have changed.
func (d *Dataplane) AttachHostPolicy(s ServiceSpec) error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	devices, err := uplink.Find(d.node.Namespace, s.Devices, s.Addresses, s.HostPrefix)
	if err == nil {
		err = d.uplinks.AttachForHostPolicy(devices, s.HostPrefix)
	}
	if err = errors.Join(err, d.guardNewInterfaces()); err != nil {
		return fmt.Errorf("policy of the node: %w", err)
	}
	return nil
}

// GuardNewInterfaces makes the firewall rules refuse the node's own new connections at interfaces without programs,
// in the directions in which its policy has rules. Call it when that policy has changed. On a kernel without nftables
// it changes nothing.
func (d *Dataplane) GuardNewInterfaces() error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	return d.guardNewInterfaces()
}

// guardNewInterfaces is GuardNewInterfaces for a caller that holds the lock of the pins.
func (d *Dataplane) guardNewInterfaces() error {
	guard, err := d.uplinks.Guard()
	if err == nil {
		err = d.firewall.SetGuard(guard)
	}
	if err != nil && !errors.Is(err, netfilter.ErrNoMasquerade) {
		return fmt.Errorf("rules for new interfaces: %w", err)
	}
	return nil
}
