package dataplane

import (
	"bytes"
	"context"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/internal/model/datapath"
)

// interfaceKind is one way to connect a container: [vethPairs], [ipvlanSlaves] or [adoptedInterfaces]. The exported
// method that calls a method states its contract.
type interfaceKind interface {
	ensure(ctx context.Context, s InterfaceSpec) (ifindex int, err error)
	activate(ctx context.Context, s InterfaceSpec) error
	remove(ctx context.Context, hostName string) error
	// suspects gets only interfaces of this kind. It does costly checks only for those that [Dataplane.isDue] selects.
	suspects(ctx context.Context, all []Bound) (hostNames []string, err error)
	repair(ctx context.Context, b Bound) ([]Drift, error)
}

// nodeMode is the kind of the interfaces that the node makes itself, with what they need of the node. A node has only
// one, because its programs are loaded for it.
type nodeMode interface {
	interfaceKind
	// claim takes the node over from the other mode. The error is ErrOtherMode if containers still use that.
	claim(ctx context.Context) error
	// setupNode adds what the mode needs on the node, and returns what was missing.
	setupNode(ctx context.Context, s NodeSpec) ([]Drift, error)
	// uplinks returns the interfaces at which the mode needs the programs for packets from outside. A number is 0
	// before setupNode. The caller must hold [Dataplane.pins].
	uplinks() []int
	list(ctx context.Context) (hostNames []string, err error)
	reattach(hostName string) (ifindex int, err error)
	// checkAdoption returns ErrNotAdoptable if the node cannot have adopted interfaces beside its own.
	checkAdoption() error
}

// chooseMode returns the mode that the configuration asks for. slaves says for which one the programs must be loaded.
func (d *Dataplane) chooseMode() (mode nodeMode, slaves bool) {
	if d.config.Master != "" {
		return &ipvlanSlaves{d: d}, true
	}
	return vethPairs{d}, false
}

// kindOf returns the kind of an endpoint's interface.
func (d *Dataplane) kindOf(s InterfaceSpec) interfaceKind {
	if s.Adopted {
		return d.adopted
	}
	return d.mode
}

// EnsureInterface creates an endpoint's veth pair, or completes and repairs an existing
// one. It returns the interface number of the host side. The programs are attached before
// either side is up. A new container side stays down until ActivateInterface. It can be
// repeated.
//
// For an adopted interface, it checks that the interface exists, and notes the container's
// connections. Its traffic does not change until ActivateInterface.
//
// The error is ErrNoNamespace, ErrForeignInterface or, for an adopted interface,
// ErrNoInterface.
func (d *Dataplane) EnsureInterface(ctx context.Context, s InterfaceSpec) (ifindex int, err error) {
	if err := d.setContainerCongestionControl(s); err != nil {
		return 0, err
	}
	return d.kindOf(s).ensure(ctx, s)
}

// ActivateInterface sets the container side up and adds its routes. Call it after Sync has
// written the endpoint's rows. An adopted interface gets its programs now. It can be
// repeated.
func (d *Dataplane) ActivateInterface(ctx context.Context, s InterfaceSpec) error {
	return d.kindOf(s).activate(ctx, s)
}

// RemoveInterface removes an endpoint's veth pair, with its routes, neighbours and pins.
// hostName is the name of its host side. The programs stay attached until the end, so no
// packet passes without policy. If the interface or the container's namespace no longer
// exists, that is no error. The error is ErrForeignInterface if somebody else made the
// interface.
func (d *Dataplane) RemoveInterface(ctx context.Context, hostName string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return d.mode.remove(ctx, hostName)
}

// ReleaseInterface removes the programs from an adopted interface, and leaves it as it was
// before. If it no longer exists, that is no error. It first gives the proxies time to
// finish the container's requests.
func (d *Dataplane) ReleaseInterface(ctx context.Context, hostName string) error {
	return d.adopted.remove(ctx, hostName)
}

// AdoptInterface finds the host side of an interface that an earlier run made, and makes
// sure that the programs are attached. It changes nothing else, because the interface may
// be in use. The error is ErrNoInterface or ErrForeignInterface.
func (d *Dataplane) AdoptInterface(ctx context.Context, hostName string) (ifindex int, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	return d.mode.reattach(hostName)
}

// LeadsElsewhere reports whether the host side of a veth pair was set up for a container with another MAC address.
func (d *Dataplane) LeadsElsewhere(ctx context.Context, b Bound) (bool, error) {
	if _, ok := d.mode.(vethPairs); !ok {
		return false, nil
	}
	neighbours, err := dump(ctx, func() ([]netlink.Neigh, error) { return d.node.handle.NeighList(b.Ifindex, netlink.FAMILY_ALL) })
	neighbours = slices.DeleteFunc(neighbours, func(n netlink.Neigh) bool { return n.State != netlink.NUD_PERMANENT })
	return len(neighbours) > 0 && !slices.ContainsFunc(neighbours, func(n netlink.Neigh) bool { return bytes.Equal(n.HardwareAddr, b.MAC[:]) }), err
}

// ListInterfaces returns the sorted names of the host sides that this agent made or that
// have its programs. It leaves out those of another agent in the same network namespace.
func (d *Dataplane) ListInterfaces(ctx context.Context) ([]string, error) { return d.mode.list(ctx) }

// Bound is an interface as it should be, with the interface number of its host side.
type Bound = datapath.Bound

// SuspectInterfaces returns the HostName of the interfaces whose host side is not as it
// should be. It changes nothing. Somebody may be creating or removing one of them, so the
// caller must check that before RepairInterface. It checks sysctls only on a fifth of the
// interfaces at each call. Only one call may run at a time.
func (d *Dataplane) SuspectInterfaces(ctx context.Context, all []Bound) ([]string, error) {
	d.driftPass++
	byKind := map[interfaceKind][]Bound{}
	for _, b := range all {
		kind := d.kindOf(b.InterfaceSpec)
		byKind[kind] = append(byKind[kind], b)
	}
	var suspects []string
	for _, kind := range []interfaceKind{d.mode, d.adopted} {
		if len(byKind[kind]) == 0 {
			continue
		}
		names, err := kind.suspects(ctx, byKind[kind])
		if suspects = append(suspects, names...); err != nil {
			return suspects, err
		}
	}
	return suspects, d.withPins(d.guard.CloseStaleLinks)
}

// isDue reports whether the costly checks of the i-th interface belong to this call of SuspectInterfaces.
func (d *Dataplane) isDue(i int) bool { return (i+d.driftPass)%sweepPasses == 0 }

// RepairInterface repairs the host side of an interface, beginning with the programs, and
// returns what was wrong. For a missing interface, it returns only one Drift, with
// ErrNoInterface. Then the caller must find out whether it can be created again.
func (d *Dataplane) RepairInterface(ctx context.Context, b Bound) ([]Drift, error) {
	return d.kindOf(b.InterfaceSpec).repair(ctx, b)
}

// goneInterface returns the result of RepairInterface for a missing interface.
func goneInterface(b Bound) []Drift {
	return []Drift{{Kind: DriftInterface, Object: "interface " + b.HostName, What: "is gone", Err: ErrNoInterface}}
}
