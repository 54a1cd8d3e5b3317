// Package iface connects containers: by veth pairs, by IPVLAN slaves, or by interfaces that somebody else made.
package iface

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/uplink"
)

// Package dataplane says when each error is returned.
var (
	ErrForeignInterface = errors.New("interface exists, and varve did not make it")
	ErrNotContainer     = errors.New("network namespace does not belong to an unconnected container")
	ErrNotAdoptable     = errors.New("interface cannot be adopted")
	ErrByIPVLAN         = errors.New("not possible with IPVLAN")
	ErrOtherMode        = errors.New("datapath-mode differs from that of the connected containers")
	ErrNoBigTCP         = errors.New("this kernel has no BIG TCP for IPv4, which needs Linux 6.3")
)

// Config holds the settings of a Set, and what it needs of other parts.
type Config struct {
	// Master is the interface for which containers get IPVLAN slaves; empty: they get veth pairs.
	Master string
	// Passive leaves adopted interfaces without programs.
	Passive bool
	// Congestion is the congestion control for new containers; zero: they keep theirs.
	Congestion netspace.Sysctl
	Flows      *conntrack.Table
	Uplinks    *uplink.Set
	// PutEndpoint and PutAddress write the rows of an adopted container that is about to leave.
	PutEndpoint func(abi.EndpointKey, abi.EndpointValue) error
	PutAddress  func(abi.IPCacheKey, abi.IPCacheValue) error
}

// Set has the interfaces of a node's containers. It is safe for concurrent use.
type Set struct {
	node      *kernel.Node
	config    Config
	mode      nodeMode
	adopted   *adoptedInterfaces
	driftPass int // counts the calls of Suspects
}

// interfaceKind is one way to connect a container: [vethPairs], [ipvlanSlaves] or [adoptedInterfaces]. The exported
// method that calls a method states its contract.
type interfaceKind interface {
	ensure(ctx context.Context, s datapath.InterfaceSpec) (ifindex int, err error)
	activate(ctx context.Context, s datapath.InterfaceSpec) error
	remove(ctx context.Context, hostName string) error
	// suspects gets only interfaces of this kind. It does costly checks only for those that [Set.isDue] selects.
	suspects(ctx context.Context, all []datapath.Bound) (hostNames []string, err error)
	repair(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error)
}

// nodeMode is the kind of the interfaces that the node makes itself, with what they need of the node. A node has only
// one, because its programs are loaded for it.
type nodeMode interface {
	interfaceKind
	claim(ctx context.Context) error
	setupNode(ctx context.Context, gateways []netip.Addr, ranges []netip.Prefix) ([]datapath.Drift, error)
	list(ctx context.Context) (hostNames []string, err error)
	reattach(hostName string) (ifindex int, err error)
	// checkAdoption returns ErrNotAdoptable if the node cannot have adopted interfaces beside its own.
	checkAdoption() error
}

// New returns the interfaces of a node's containers.
func New(node *kernel.Node, c Config) *Set {
	set := &Set{node: node, config: c}
	set.adopted = &adoptedInterfaces{Set: set}
	set.mode = vethPairs{set}
	if c.Master != "" {
		set.mode = &ipvlanSlaves{Set: set}
	}
	return set
}

// Claim takes the node over from the other mode. The error is ErrOtherMode if containers still use that.
func (set *Set) Claim(ctx context.Context) error { return set.mode.claim(ctx) }

// SetupNode adds what the mode needs on the node, and returns what was missing.
func (set *Set) SetupNode(ctx context.Context, gateways []netip.Addr, ranges []netip.Prefix) ([]datapath.Drift, error) {
	return set.mode.setupNode(ctx, gateways, ranges)
}

// kindOf returns the kind of an endpoint's interface.
func (set *Set) kindOf(s datapath.InterfaceSpec) interfaceKind {
	if s.Adopted {
		return set.adopted
	}
	return set.mode
}

// Ensure makes an interface match s, but does not set a new container side up.
func (set *Set) Ensure(ctx context.Context, s datapath.InterfaceSpec) (ifindex int, err error) {
	if err := set.setContainerCongestionControl(s); err != nil {
		return 0, err
	}
	return set.kindOf(s).ensure(ctx, s)
}

// Activate lets an interface carry traffic. The endpoint's rows must be written.
func (set *Set) Activate(ctx context.Context, s datapath.InterfaceSpec) error {
	return set.kindOf(s).activate(ctx, s)
}

// Remove removes an interface that the node has made.
func (set *Set) Remove(ctx context.Context, hostName string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return set.mode.remove(ctx, hostName)
}

// Release removes the programs from an adopted interface.
func (set *Set) Release(ctx context.Context, hostName string) error {
	return set.adopted.remove(ctx, hostName)
}

// Reattach attaches the programs to an interface that an earlier run made.
func (set *Set) Reattach(ctx context.Context, hostName string) (ifindex int, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	return set.mode.reattach(hostName)
}

// LeadsElsewhere reports whether a host side has neighbour entries only for other MAC addresses.
func (set *Set) LeadsElsewhere(ctx context.Context, b datapath.Bound) (bool, error) {
	if _, ok := set.mode.(vethPairs); !ok {
		return false, nil
	}
	neighbours, err := set.node.Neighbours(ctx, b.Ifindex, netlink.FAMILY_ALL)
	neighbours = slices.DeleteFunc(neighbours, func(n netlink.Neigh) bool { return n.State != netlink.NUD_PERMANENT })
	return len(neighbours) > 0 &&
		!slices.ContainsFunc(neighbours, func(n netlink.Neigh) bool { return bytes.Equal(n.HardwareAddr, b.MAC[:]) }), err
}

// List returns the sorted names of this agent's interfaces.
func (set *Set) List(ctx context.Context) ([]string, error) { return set.mode.list(ctx) }

// Suspects returns the names of the interfaces that may need Repair. Only one call may run at a time.
func (set *Set) Suspects(ctx context.Context, all []datapath.Bound) ([]string, error) {
	set.driftPass++
	byKind := map[interfaceKind][]datapath.Bound{}
	for _, b := range all {
		kind := set.kindOf(b.InterfaceSpec)
		byKind[kind] = append(byKind[kind], b)
	}
	var suspects []string
	for _, kind := range []interfaceKind{set.mode, set.adopted} {
		if len(byKind[kind]) == 0 {
			continue
		}
		names, err := kind.suspects(ctx, byKind[kind])
		suspects = append(suspects, names...)
		if err != nil {
			return suspects, err
		}
	}
	return suspects, set.node.WithPins(set.node.Guard.CloseStaleLinks)
}

// isDue reports whether the costly checks of the i-th interface belong to this call of Suspects.
func (set *Set) isDue(i int) bool { return (i+set.driftPass)%kernel.SweepPasses == 0 }

// Repair repairs an interface, and returns what was wrong.
func (set *Set) Repair(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error) {
	return set.kindOf(b.InterfaceSpec).repair(ctx, b)
}

// goneInterface returns the result of Repair for a missing interface.
func goneInterface(b datapath.Bound) []datapath.Drift {
	return []datapath.Drift{{Kind: datapath.DriftInterface, Object: "interface " + b.HostName, What: "is gone", Err: datapath.ErrNoInterface}}
}
