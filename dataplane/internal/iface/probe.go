package iface

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// Probe is a network namespace from which the agent reaches the proxies like a container. Its interface has the
// settings of a container's, but it is no endpoint, and has no row in any map. The namespace has no name, so the
// kernel removes it and its interface when the process ends. Only Do is safe for concurrent use.
type Probe struct {
	node    *kernel.Node
	ns      *netspace.Namespace
	name    string // of the host side
	ifindex int
	program io.Closer
}

// OpenProbe makes the namespace. The caller must close it.
func (set *Set) OpenProbe(hostPrefix string) (*Probe, error) {
	var ns *netspace.Namespace
	if err := set.node.Do(func() (err error) {
		ns, err = netspace.Unshare()
		return err
	}); err != nil {
		return nil, fmt.Errorf("network namespace for probes: %w", err)
	}
	ns.Path = fmt.Sprintf("/proc/self/fd/%d", ns.File.Fd())
	return &Probe{node: set.node, ns: ns, name: fmt.Sprintf("%sprobe%08x", hostPrefix, set.node.Owner.Group)}, nil
}

// Connect gives the namespace an interface with the addresses and gateways of s, or repairs it.
func (p *Probe) Connect(ctx context.Context, s datapath.InterfaceSpec) error {
	s.HostName, s.NetnsPath, s.MAC = p.name, p.ns.Path, [6]byte{2, 'p', 'r', 'o', 'b', 'e'}
	by := kernel.Owner{GatewayMAC: p.node.Owner.GatewayMAC} // without the group, so that it does not count as an endpoint's
	if _, err := ensureInterface(ctx, p.node.Namespace, by, s, p.attach); err != nil {
		return err
	}
	return activatePair(ctx, p.node.Namespace, by.GatewayMAC[:], s)
}

func (p *Probe) attach(ifindex int) error {
	if ifindex == p.ifindex {
		return nil
	}
	if err := p.detach(); err != nil {
		return err
	}
	return p.node.Do(func() error {
		program, err := p.node.Objs.AttachProbe(ifindex)
		if err == nil {
			p.program, p.ifindex = program, ifindex
		}
		return err
	})
}

func (p *Probe) detach() error {
	program := p.program
	p.program, p.ifindex = nil, 0
	if program == nil {
		return nil
	}
	return program.Close()
}

// Do runs fn in the namespace. Sockets that fn opens stay there.
func (p *Probe) Do(fn func() error) error { return p.ns.Do(fn) }

// Routes reports whether the host's routing delivers a packet of the probe to a proxy.
func (p *Probe) Routes(from, to netip.Addr) bool {
	routes, err := p.node.Handle.RouteGetWithOptions(to.AsSlice(),
		&netlink.RouteGetOptions{IifIndex: p.ifindex, SrcAddr: from.AsSlice(), Mark: abi.MarkToProxy | hostnet.MarkNotLooped})
	return err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
}

// Close removes the interface and the namespace.
func (p *Probe) Close() error {
	err := removeInterface(p.node, p.name)
	return errors.Join(err, p.detach(), p.ns.Close())
}
