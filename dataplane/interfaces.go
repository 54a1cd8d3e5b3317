package dataplane

import (
	"context"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/iface"
	"github.com/varve-net/varve/dataplane/internal/kernel"
)

// NodeSlave is the name of the node's own IPVLAN slave, through which it reaches its containers.
const NodeSlave = kernel.NodeSlave

// EnsureInterface creates an endpoint's veth pair, or completes and repairs an existing
// one. It returns the interface number of the host side. The programs are attached before
// either side is up. A new container side stays down until ActivateInterface. It can be
// repeated.
//
// For an adopted interface, it checks that the interface exists, and notes the container's
// connections. Its traffic does not change until ActivateInterface.
//
// The error is datapath.ErrNoNamespace, iface.ErrForeignInterface or, for an adopted interface,
// datapath.ErrNoInterface.
func (d *Dataplane) EnsureInterface(ctx context.Context, s datapath.InterfaceSpec) (ifindex int, err error) {
	return d.interfaces.Ensure(ctx, s)
}

// ActivateInterface sets the container side up and adds its routes. Call it after Sync has
// written the endpoint's rows. An adopted interface gets its programs now. It can be
// repeated. When it returns, a veth pair passes packets in both directions.
func (d *Dataplane) ActivateInterface(ctx context.Context, s datapath.InterfaceSpec) error {
	if err := d.interfaces.Activate(ctx, s); err != nil || !s.Adopted || !d.firewall.LimitsTransit() {
		return err
	}
	return d.forwardForAdopted(ctx, d.firewall.Spec().HostPrefix)
}

// RemoveInterface removes an endpoint's veth pair, with its routes, neighbours and pins.
// hostName is the name of its host side. The programs stay attached until the end, so no
// packet passes without policy. If the interface or the container's namespace no longer
// exists, that is no error. The error is iface.ErrForeignInterface if somebody else made the
// interface.
func (d *Dataplane) RemoveInterface(ctx context.Context, hostName string) error {
	return d.interfaces.Remove(ctx, hostName)
}

// ReleaseInterface removes the programs from an adopted interface, and leaves it as it was
// before. If it no longer exists, that is no error. It first gives the proxies time to
// finish the container's requests.
func (d *Dataplane) ReleaseInterface(ctx context.Context, hostName string) error {
	return d.interfaces.Release(ctx, hostName)
}

// AdoptInterface finds the host side of an interface that an earlier run made, and makes
// sure that the programs are attached. It changes nothing else, because the interface may
// be in use. The error is datapath.ErrNoInterface or iface.ErrForeignInterface.
func (d *Dataplane) AdoptInterface(ctx context.Context, hostName string) (ifindex int, err error) {
	return d.interfaces.Reattach(ctx, hostName)
}

// LeadsElsewhere reports whether the host side of a veth pair was set up for a container with another MAC address.
func (d *Dataplane) LeadsElsewhere(ctx context.Context, b datapath.Bound) (bool, error) {
	return d.interfaces.LeadsElsewhere(ctx, b)
}

// ListInterfaces returns the sorted names of the host sides that this agent made or that
// have its programs. It leaves out those of another agent in the same network namespace.
func (d *Dataplane) ListInterfaces(ctx context.Context) ([]string, error) {
	return d.interfaces.List(ctx)
}

// SuspectInterfaces returns the HostName of the interfaces whose host side is not as it
// should be. It changes nothing. Somebody may be creating or removing one of them, so the
// caller must check that before RepairInterface. It checks sysctls only on a fifth of the
// interfaces at each call. Only one call may run at a time.
func (d *Dataplane) SuspectInterfaces(ctx context.Context, all []datapath.Bound) ([]string, error) {
	return d.interfaces.Suspects(ctx, all)
}

// RepairInterface repairs the host side of an interface, beginning with the programs, and
// returns what was wrong. For a missing interface, it returns only one Drift, with
// datapath.ErrNoInterface. Then the caller must find out whether it can be created again.
func (d *Dataplane) RepairInterface(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error) {
	return d.interfaces.Repair(ctx, b)
}

// FindInterface describes the interface that somebody else made for a container: one side
// of a veth pair whose other side is on this node. An empty containerName means "eth0".
//
// The error is datapath.ErrNoNamespace, datapath.ErrNoInterface, iface.ErrNotContainer or iface.ErrNotAdoptable.
func (d *Dataplane) FindInterface(ctx context.Context, netns, containerName string) (datapath.InterfaceSpec, error) {
	return d.interfaces.Find(ctx, netns, containerName)
}

// ContainerInterfaces returns the interfaces of a container that FindInterface can
// describe, each with the name of its host side. It returns none for the node's own network
// namespace.
func (d *Dataplane) ContainerInterfaces(ctx context.Context, netns string) (map[string]string, error) {
	return d.interfaces.InContainer(ctx, netns)
}

// MasterMAC returns the MAC address that all slaves have.
func (d *Dataplane) MasterMAC() (mac [6]byte, err error) {
	return d.interfaces.MasterMAC()
}

// CheckBigTCP returns iface.ErrNoBigTCP if the kernel does not support BIG TCP.
func (d *Dataplane) CheckBigTCP(ipv4 bool) error {
	return d.interfaces.CheckBigTCP(ipv4)
}

// Probe is a network namespace from which the agent reaches the proxies like a container.
type Probe = iface.Probe

// OpenProbe makes the namespace. The name of its host side begins with hostPrefix. The caller must close it before
// the Dataplane.
func (d *Dataplane) OpenProbe(hostPrefix string) (*Probe, error) {
	return d.interfaces.OpenProbe(hostPrefix)
}
