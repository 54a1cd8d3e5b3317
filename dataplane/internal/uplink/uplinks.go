// Package uplink finds the interfaces that lead to other machines, and attaches the programs there.
package uplink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/xfrm"
)

// Config holds the settings of a Set.
type Config struct {
	MaglevPlaces int
	Encrypted    bool
	// Loaded gets the programs before they are attached for the first time. After an error, it is called again.
	Loaded func(*bpf.Uplinks) error
}

// Set keeps the programs on the interfaces to other machines. Services, the tunnel, IPVLAN and the node's policy each
// say which interfaces they need. Unless a method says otherwise, the caller must hold [kernel.Node.Pins].
type Set struct {
	node   *kernel.Node
	config Config
	state
}

// state is what Close forgets.
type state struct {
	programs *bpf.Uplinks           // nil until an interface needs them
	devices  map[int]uplinkPrograms // what this run has attached
	// serviceLinks are the interfaces to clients on other machines.
	serviceLinks []int
	// nativeLinks are the interfaces to endpoints of other nodes without the tunnel.
	nativeLinks []int
	// addressedLinks have an address. In a cluster, packets that leave there need a hint (bpf/include/packet/hint.h).
	addressedLinks []int
	nodesCheckedAt time.Time
	master         int  // the master of the IPVLAN slaves; 0: none, or not yet
	hostPolicy     bool // policies for the node itself apply, at all interfaces
	// containerPrefix begins the names of containers' interfaces.
	containerPrefix string
}

// New returns the uplinks of a node. It loads nothing yet.
func New(node *kernel.Node, c Config) *Set { return &Set{node: node, config: c} }

// Programs returns the programs; nil: they are not loaded.
func (s *Set) Programs() *bpf.Uplinks { return s.programs }

// Close releases the programs, and forgets which interfaces need them. They stay attached.
func (s *Set) Close() {
	if s.programs != nil {
		s.programs.Close()
	}
	s.state = state{}
}

// uplinkPrograms says which pair of programs an interface to other machines has.
type uplinkPrograms int

const (
	// ethernetPrograms deliver packets themselves where they can. They need an Ethernet header.
	ethernetPrograms uplinkPrograms = iota + 1
	// anyLinkPrograms are for other links, and for interfaces that need only the node's policy or hints.
	anyLinkPrograms
)

func (s *Set) attach(ifindex int, programs uplinkPrograms) error {
	return s.node.Replace(func() error {
		if programs == ethernetPrograms {
			return s.programs.Attach(ifindex)
		}
		return s.programs.AttachAnyLink(ifindex)
	})
}

// wantedUplinks returns the programs for each interface that needs some.
func (s *Set) wantedUplinks() (map[int]uplinkPrograms, error) {
	links, err := s.node.Links(context.Background())
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	stacked := stacksOf(links)
	full := slices.Concat(s.serviceLinks, s.nativeLinks, []int{s.master})
	for upper, lower := range stacked.below {
		if slices.Contains(full, upper) {
			full = append(full, lower)
		}
	}
	want := map[int]uplinkPrograms{}
	for _, l := range links {
		at := l.Attrs()
		reachesHost := kernel.LeadsOutside(l, s.containerPrefix) && !stacked.covered[at.Index]
		switch {
		case isVRF(l):
		case slices.Contains(full, at.Index) && at.EncapType == "ether":
			want[at.Index] = ethernetPrograms
		case slices.Contains(full, at.Index), reachesHost && (s.hostPolicy || slices.Contains(s.addressedLinks, at.Index)):
			want[at.Index] = anyLinkPrograms
		}
	}
	return want, nil
}

// loadUplinks loads the programs for packets from other machines, unless they are loaded.
func (s *Set) loadUplinks() (err error) {
	if s.programs == nil {
		s.programs, err = s.node.Objs.LoadUplinks(s.config.MaglevPlaces, s.config.Encrypted && xfrm.RedirectClearsState(s.node))
		if err != nil {
			return err
		}
	}
	if s.devices == nil {
		if err := s.config.Loaded(s.programs); err != nil {
			return err
		}
		s.devices = map[int]uplinkPrograms{}
	}
	return nil
}

// attachUplinks attaches the programs for packets from other machines to the interfaces that need them.
// With detach, it detaches them from all others.
func (s *Set) attachUplinks(detach bool) error {
	if err := s.loadUplinks(); err != nil {
		return err
	}
	want, err := s.wantedUplinks()
	if err != nil {
		return err
	}
	// Until this run has attached the programs for the node's policy, those of an earlier run enforce it.
	if guarded, err := s.HasHostPolicy(); err != nil {
		return err
	} else if guarded && !s.hostPolicy {
		detach = false
	}
	return s.node.Do(func() error {
		had, err := s.node.Objs.AttachedUplinks()
		if err == nil {
			err = s.withoutContainers(want)
		}
		if err != nil {
			return err
		}
		// s.devices also has interfaces that were removed, whose pins are left.
		for _, ifindex := range slices.Concat(had, slices.Collect(maps.Keys(s.devices))) {
			if detach && want[ifindex] == 0 {
				err = errors.Join(err, s.node.Objs.DetachUplink(ifindex))
				delete(s.devices, ifindex)
			}
		}
		maps.DeleteFunc(want, func(ifindex int, programs uplinkPrograms) bool {
			return s.devices[ifindex] == programs && slices.Contains(had, ifindex)
		})
		return errors.Join(err, s.attachEach(want))
	})
}

// attachMissingUplinks attaches the programs to interfaces that need them and have none. It leaves those of an earlier
// run, so it is safe before this run has filled its maps.
func (s *Set) attachMissingUplinks() error {
	want, err := s.wantedUplinks()
	if err != nil {
		return err
	}
	err = s.node.Do(func() error {
		had, err := s.node.Objs.AttachedUplinks()
		for _, ifindex := range had {
			delete(want, ifindex)
		}
		return errors.Join(err, s.withoutContainers(want))
	})
	if err != nil || len(want) == 0 {
		return err
	}
	if err := s.loadUplinks(); err != nil {
		return err
	}
	return s.node.Do(func() error { return s.attachEach(want) })
}

// attachEach attaches the programs to each interface that still exists. It must run in the node's network namespace.
func (s *Set) attachEach(want map[int]uplinkPrograms) (err error) {
	for ifindex, programs := range want {
		if failed := s.attach(ifindex, programs); failed == nil {
			s.devices[ifindex] = programs
		} else if _, gone := s.node.Handle.LinkByIndex(ifindex); !errors.As(gone, new(netlink.LinkNotFoundError)) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// withoutContainers deletes the interfaces of adopted containers. Without TCX, the programs would replace those
// of the container. It must run in the node's network namespace.
func (s *Set) withoutContainers(devices map[int]uplinkPrograms) error {
	containers, err := s.node.Objs.Attached()
	for _, ifindex := range containers {
		delete(devices, ifindex)
	}
	return err
}

// Repair attaches the programs again if somebody has removed them from an interface to
// the outside.
func (s *Set) Repair() (out []datapath.Drift, err error) {
	if len(s.devices) == 0 {
		return nil, nil
	}
	err = s.node.Do(func() error {
		have, err := s.node.Objs.AttachedUplinks()
		if err != nil {
			return err
		}
		lost := maps.Clone(s.devices)
		maps.DeleteFunc(lost, func(ifindex int, _ uplinkPrograms) bool { return slices.Contains(have, ifindex) })
		if len(lost) == 0 {
			return nil
		}
		if err := s.withoutContainers(lost); err != nil {
			return err
		}
		for _, ifindex := range slices.Sorted(maps.Keys(lost)) {
			if l, err := s.node.Handle.LinkByIndex(ifindex); err == nil { // else it was removed
				out = append(out, datapath.Drift{
					Kind:   datapath.DriftLink,
					Object: "interface " + l.Attrs().Name,
					What:   "had lost the programs for outside traffic",
					Err:    s.attach(ifindex, lost[ifindex]),
				})
			}
		}
		return nil
	})
	return out, err
}
