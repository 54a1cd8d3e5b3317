package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/datapath"
)

// HostIndex is the interface number under which the programs find the policy of the node
// itself. It is that of the loopback.
const HostIndex = datapath.HostIndex

// SetAlwaysOpenPorts sets the ports that nodes use among each other. No policy for nodes can close
// them.
func (d *Dataplane) SetAlwaysOpenPorts(cluster, tunnel uint16) error {
	var k abi.KeptOpen
	binary.BigEndian.PutUint16(k.ClusterBE[:], cluster)
	binary.BigEndian.PutUint16(k.TunnelBE[:], tunnel)
	return d.objs.SetKeptOpen(k)
}

// AttachHostPolicy attaches the programs for policies of the node itself to all interfaces that may lead
// to other machines, whatever s.Devices is. It leaves programs that are attached already. Call it again when the node's
// addresses or interfaces may have changed.
func (d *Dataplane) AttachHostPolicy(s ServiceSpec) error {
	d.pins.Lock()
	defer d.pins.Unlock()
	devices, err := d.findUplinks(s)
	if err == nil {
		d.services.serviceLinks, d.services.containerPrefix, d.services.hostPolicy = indexes(devices), s.HostPrefix, true
		err = d.attachUplinks(true)
	}
	if err = errors.Join(err, d.guardNewInterfaces()); err != nil {
		return fmt.Errorf("policy of the node: %w", err)
	}
	return nil
}

// hasHostPolicy reports whether there is a policy for the node itself.
func (d *Dataplane) hasHostPolicy() (bool, error) {
	var v abi.EndpointValue
	err := d.objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: HostIndex}, &v)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, nil
	}
	return err == nil, err
}
