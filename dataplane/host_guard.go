package dataplane

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// GuardNewInterfaces makes the firewall rules refuse the node's own new connections at interfaces without programs,
// in the directions in which its policy has rules. Call it when that policy has changed. On a kernel without nftables
// it changes nothing.
func (d *Dataplane) GuardNewInterfaces() error {
	d.pins.Lock()
	defer d.pins.Unlock()
	return d.guardNewInterfaces()
}

// guardNewInterfaces is GuardNewInterfaces for a caller that holds d.pins.
func (d *Dataplane) guardNewInterfaces() error {
	guard, err := d.wantedGuard()
	if err != nil {
		return fmt.Errorf("rules for new interfaces: %w", err)
	}
	f := &d.firewall
	f.Lock()
	defer f.Unlock()
	if reflect.DeepEqual(guard, f.guard) {
		return nil
	}
	f.guard = guard
	if f.node.HostPrefix == "" {
		return nil // SetupNode comes later and adds the rules
	}
	if _, err := d.applyRules(); err != nil && !errors.Is(err, netfilter.ErrNoMasquerade) {
		return fmt.Errorf("rules for new interfaces: %w", err)
	}
	return nil
}

// wantedGuard asks only the kernel, so its result also fits the policy and the programs of an earlier run.
func (d *Dataplane) wantedGuard() (g netfilter.Guard, err error) {
	var host abi.EndpointValue
	if err := d.objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: HostIndex}, &host); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return g, err
	}
	if g.Ingress, g.Egress = mayDeny(host.Ingress), mayDeny(host.Egress); !g.Ingress && !g.Egress {
		return g, nil
	}
	var open abi.KeptOpen
	if err := d.objs.Maps()["kept_open"].Lookup(uint32(0), &open); err != nil {
		return g, err
	}
	g.ClusterPort, g.TunnelPort = binary.BigEndian.Uint16(open.ClusterBE[:]), binary.BigEndian.Uint16(open.TunnelBE[:])
	g.Attached, err = d.attachedOutside()
	return g, err
}

// attachedOutside returns the sorted numbers of other programs' interfaces that have varve's programs. It leaves out
// containers behind a bridge, since the host gets their packets from the bridge.
func (d *Dataplane) attachedOutside() (out []int, err error) {
	links, err := linksByIndex(context.Background(), d.node)
	if err != nil {
		return nil, err
	}
	err = d.node.do(func() (err error) {
		if out, err = d.objs.AttachedUplinks(); err != nil {
			return err
		}
		containers, err := d.objs.Attached()
		for _, ifindex := range containers {
			if l := links[ifindex]; l != nil && l.Attrs().MasterIndex == 0 && leadsOutside(l, d.services.containerPrefix) {
				out = append(out, ifindex)
			}
		}
		return err
	})
	slices.Sort(out)
	return slices.Compact(out), err
}

// mayDeny reports whether a side of the node has rules that are in force. judge_host in bpf/include/policy/host.h decides in
// the same way about a packet that it cannot read.
func mayDeny(ref abi.PolicyRef) bool {
	return ref.Flags&abi.PolicyAudit == 0 && (ref.Flags&abi.PolicyEnforced != 0 || ref.ClassLens|ref.BaseLens|ref.AnyLens != 0)
}
