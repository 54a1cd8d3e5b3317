package uplink

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// HasHostPolicy reports whether there is a policy for the node itself.
func (s *Set) HasHostPolicy() (bool, error) {
	var v abi.EndpointValue
	err := s.node.Objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: datapath.HostIndex}, &v)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Guard returns the firewall rules that keep new interfaces closed. It asks only the kernel, so
// its result also fits the policy and the programs of an earlier run.
func (s *Set) Guard() (g netfilter.Guard, err error) {
	var host abi.EndpointValue
	if err := s.node.Objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: datapath.HostIndex}, &host); err != nil &&
		!errors.Is(err, ebpf.ErrKeyNotExist) {
		return g, err
	}
	g.Ingress, g.Egress = mayDeny(host.Ingress), mayDeny(host.Egress)
	if !g.Ingress && !g.Egress {
		return g, nil
	}
	var open abi.KeptOpen
	if err := s.node.Objs.Maps()["kept_open"].Lookup(uint32(0), &open); err != nil {
		return g, err
	}
	g.ClusterPort, g.TunnelPort = binary.BigEndian.Uint16(open.ClusterBE[:]), binary.BigEndian.Uint16(open.TunnelBE[:])
	if host.Flags&abi.EndpointStrict != 0 {
		g.ClusterPort = 0 // only a running agent uses it, and that attaches the programs at once
	}
	g.Attached, err = s.attachedOutside()
	return g, err
}

// attachedOutside returns the sorted numbers of other programs' interfaces that have varve's programs. It leaves out
// containers behind a bridge, since the host gets their packets from the bridge.
func (s *Set) attachedOutside() (out []int, err error) {
	links, err := s.node.LinksByIndex(context.Background())
	if err != nil {
		return nil, err
	}
	err = s.node.Do(func() (err error) {
		out, err = s.node.Objs.AttachedUplinks()
		if err != nil {
			return err
		}
		containers, err := s.node.Objs.Attached()
		for _, ifindex := range containers {
			if l := links[ifindex]; l != nil && l.Attrs().MasterIndex == 0 && kernel.LeadsOutside(l, s.containerPrefix) {
				out = append(out, ifindex)
			}
		}
		return err
	})
	for ifindex, l := range links {
		if isVRF(l) { // netfilter sees it in the place of its ports
			out = append(out, ifindex)
		}
	}
	slices.Sort(out)
	return slices.Compact(out), err
}

// mayDeny reports whether a side of the node has rules that are in force. judge_host in bpf/include/policy/host.h decides in
// the same way about a packet that it cannot read.
func mayDeny(ref abi.PolicyRef) bool {
	return ref.Flags&abi.PolicyAudit == 0 && (ref.Flags&abi.PolicyEnforced != 0 || ref.ClassLens|ref.BaseLens|ref.AnyLens != 0)
}
