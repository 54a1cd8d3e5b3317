package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
)

// uplinkPrograms says which pair of programs an interface to other machines has.
type uplinkPrograms int

const (
	// ethernetPrograms deliver packets themselves where they can. They need an Ethernet header.
	ethernetPrograms uplinkPrograms = iota + 1
	// anyLinkPrograms are for other links, and for interfaces that need only the node's policy or hints.
	anyLinkPrograms
)

func (x *serviceState) attach(ifindex int, programs uplinkPrograms) error {
	if programs == ethernetPrograms {
		return x.uplinks.Attach(ifindex)
	}
	return x.uplinks.AttachAnyLink(ifindex)
}

// leadsOutside reports whether an interface is neither the loopback nor one that varve has made.
func leadsOutside(l netlink.Link, containerPrefix string) bool {
	return l.Attrs().Flags&net.FlagLoopback == 0 && !madeByVarve(l.Attrs().Name, containerPrefix)
}

func madeByVarve(name, containerPrefix string) bool {
	return name == OverlayDevice || name == NodeSlave || containerPrefix != "" && strings.HasPrefix(name, containerPrefix)
}

// wantedUplinks returns the programs for each interface that needs some. more are further interfaces that need
// all features.
func (d *Dataplane) wantedUplinks(more []int) (map[int]uplinkPrograms, error) {
	x := &d.services
	links, err := dump(context.Background(), d.node.handle.LinkList)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	// The host gets the packets of a port from the bridge or bond. The others are not for the host.
	hasPorts := map[int]bool{}
	for _, l := range links {
		hasPorts[l.Attrs().Index] = slices.Contains([]string{"bridge", "bond", "team", "openvswitch"}, l.Type())
	}
	full := slices.Concat(more, x.serviceLinks, x.nativeLinks, d.mode.uplinks())
	want := map[int]uplinkPrograms{}
	for _, l := range links {
		switch at := l.Attrs(); {
		case slices.Contains(full, at.Index) && at.EncapType == "ether":
			want[at.Index] = ethernetPrograms
		case slices.Contains(full, at.Index),
			(x.hostPolicy || slices.Contains(x.addressedLinks, at.Index)) && leadsOutside(l, x.containerPrefix) && !hasPorts[at.MasterIndex]:
			want[at.Index] = anyLinkPrograms
		}
	}
	return want, nil
}

// loadUplinks loads the programs for packets from other machines, unless they are loaded.
func (d *Dataplane) loadUplinks() (err error) {
	x, places := &d.services, d.config.MaglevPlaces
	if x.uplinks == nil {
		if x.uplinks, err = d.objs.LoadUplinks(cmp.Or(places, directPlaces), d.config.Encrypted && d.clearsIPsecState()); err != nil {
			return err
		}
	}
	if x.devices == nil {
		if err := d.syncer.useMaglev(NewBytesMap("maglev", x.uplinks.Maglev()), NewBytesMap("members", x.uplinks.Members()), places); err != nil {
			return err
		}
		x.devices = map[int]uplinkPrograms{}
	}
	return nil
}

// attachUplinks attaches the programs for packets from other machines to the interfaces that need them, and to
// more. With detach, it detaches them from all others. The caller must hold d.pins.
func (d *Dataplane) attachUplinks(detach bool, more ...int) error {
	x := &d.services
	if err := d.loadUplinks(); err != nil {
		return err
	}
	want, err := d.wantedUplinks(more)
	if err != nil {
		return err
	}
	// Until this run has attached the programs for the node's policy, those of an earlier run enforce it.
	if guarded, err := d.hasHostPolicy(); err != nil {
		return err
	} else if guarded && !x.hostPolicy {
		detach = false
	}
	return d.node.do(func() error {
		had, err := d.objs.AttachedUplinks()
		if err == nil {
			err = d.withoutContainers(want)
		}
		if err != nil {
			return err
		}
		// x.devices also has interfaces that were removed, whose pins are left.
		for _, ifindex := range slices.Concat(had, slices.Collect(maps.Keys(x.devices))) {
			if detach && want[ifindex] == 0 {
				err = errors.Join(err, d.objs.DetachUplink(ifindex))
				delete(x.devices, ifindex)
			}
		}
		maps.DeleteFunc(want, func(ifindex int, programs uplinkPrograms) bool {
			return x.devices[ifindex] == programs && slices.Contains(had, ifindex)
		})
		return errors.Join(err, d.attachEach(want))
	})
}

// attachMissingUplinks attaches the programs to interfaces that need them and have none. It leaves those of an earlier
// run, so it is safe before this run has filled its maps. The caller must hold d.pins.
func (d *Dataplane) attachMissingUplinks() error {
	want, err := d.wantedUplinks(nil)
	if err != nil {
		return err
	}
	err = d.node.do(func() error {
		had, err := d.objs.AttachedUplinks()
		for _, ifindex := range had {
			delete(want, ifindex)
		}
		return errors.Join(err, d.withoutContainers(want))
	})
	if err != nil || len(want) == 0 {
		return err
	}
	if err := d.loadUplinks(); err != nil {
		return err
	}
	return d.node.do(func() error { return d.attachEach(want) })
}

// attachEach attaches the programs to each interface that still exists. It must run in the node's network namespace.
func (d *Dataplane) attachEach(want map[int]uplinkPrograms) (err error) {
	x := &d.services
	for ifindex, programs := range want {
		if failed := x.attach(ifindex, programs); failed == nil {
			x.devices[ifindex] = programs
		} else if _, gone := d.node.handle.LinkByIndex(ifindex); !errors.As(gone, new(netlink.LinkNotFoundError)) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// withoutContainers deletes the interfaces of adopted containers. Without TCX, the programs would replace those
// of the container. It must run in the node's network namespace.
func (d *Dataplane) withoutContainers(devices map[int]uplinkPrograms) error {
	containers, err := d.objs.Attached()
	for _, ifindex := range containers {
		delete(devices, ifindex)
	}
	return err
}

// uplinkDrift attaches the programs again if somebody has removed them from an interface to
// the outside. The caller must hold d.pins.
func (d *Dataplane) uplinkDrift() (out []Drift, err error) {
	x := &d.services
	if len(x.devices) == 0 {
		return nil, nil
	}
	err = d.node.do(func() error {
		have, err := d.objs.AttachedUplinks()
		if err != nil {
			return err
		}
		lost := maps.Clone(x.devices)
		maps.DeleteFunc(lost, func(ifindex int, _ uplinkPrograms) bool { return slices.Contains(have, ifindex) })
		if len(lost) == 0 {
			return nil
		}
		if err := d.withoutContainers(lost); err != nil {
			return err
		}
		for _, ifindex := range slices.Sorted(maps.Keys(lost)) {
			if l, err := d.node.handle.LinkByIndex(ifindex); err == nil { // else it was removed
				out = append(out, Drift{Kind: DriftLink, Object: "interface " + l.Attrs().Name, What: "had lost the programs for outside traffic", Err: x.attach(ifindex, lost[ifindex])})
			}
		}
		return nil
	})
	return out, err
}
