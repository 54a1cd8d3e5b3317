package dataplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// ServiceSpec describes how the node translates addresses of services.
type ServiceSpec struct {
	// Sockets: the address of a service is translated when a process connects. Without it,
	// only packets of containers are translated, and the node's own processes cannot reach
	// services.
	Sockets bool
	// HostSockets: the translation at the socket is only for the node's own processes.
	HostSockets bool
	// CgroupRoot is the cgroup2 for whose processes sockets are translated, or a folder
	// that contains its mount. Empty: the cgroup2 that is mounted here.
	CgroupRoot string
	// Devices are the interfaces to clients on other machines. Empty: those with a default
	// route, and those with one of Addresses.
	Devices []string
	// Addresses are the node's own addresses, at which node ports can be reached.
	Addresses []netip.Addr
	// HostPrefix is the prefix of the names of containers' interfaces.
	HostPrefix string
	// Masquerade: the programs at Devices masquerade packets of containers, instead of the
	// firewall rules.
	Masquerade bool
}

// serviceState contains what this run of the agent has loaded and attached for services.
type serviceState struct {
	sockets *bpf.Sockets
	uplinks *bpf.Uplinks
	cgroup  string
	devices map[int]bool
	// nativeLinks are the interfaces to endpoints of other nodes without the tunnel.
	nativeLinks    []int
	nodesCheckedAt time.Time
	// hostPolicyLinks are the interfaces at which policies for the node itself apply.
	hostPolicyLinks []int
}

func (x *serviceState) close() {
	if x.sockets != nil {
		x.sockets.Close()
	}
	if x.uplinks != nil {
		x.uplinks.Close()
	}
	*x = serviceState{}
}

// ServeServices makes the node translate packets to services. The programs stay attached
// when the agent ends. Call it again when the node's addresses or interfaces may have
// changed.
func (d *Dataplane) ServeServices(s ServiceSpec) error {
	d.pins.Lock()
	defer d.pins.Unlock()
	// If the sockets of containers are not translated, their packets are translated when
	// they leave the container.
	c := abi.ServiceConfig{NodePortMin: fsm.FirstNodePort, NodePortMax: fsm.LastNodePort, Flags: abi.ServicesPackets}
	if s.Sockets {
		c.Flags |= abi.ServicesSockets
	}
	if s.HostSockets {
		c.Flags |= abi.ServicesHostSockets
	}
	outside, err := d.findUplinks(s)
	if err != nil {
		return fmt.Errorf("services: %w", err)
	}
	var main []netip.Addr
	for _, u := range outside {
		if u.hasDefaultRoute {
			main = append(main, u.addrs...)
		}
	}
	main = append(main, s.Addresses...)
	c.Source4, c.Source6 = sourceOf(main)
	if err := d.node.do(func() (err error) {
		if c.Netns, err = bpf.NetnsCookie(); err != nil {
			return err
		}
		c.NATPortMin, c.NATPortMax, err = natPorts()
		return err
	}); err != nil {
		return fmt.Errorf("services: %w", err)
	}
	if err := d.setNodeAddresses(s.Addresses); err != nil {
		return err
	}
	if err := d.objs.SetServiceConfig(c); err != nil {
		return err
	}
	needed := slices.Concat(indexes(outside), d.services.nativeLinks, d.services.hostPolicyLinks)
	if d.masterIndex != 0 {
		needed = append(needed, d.masterIndex)
	}
	err = d.attachUplinks(needed, true)
	if err == nil {
		err = d.masquerade(s.Masquerade, outside, main)
	}
	return errors.Join(err, d.attachSockets(s))
}

// sourceOf returns the first address of each family; zero: there is none.
func sourceOf(addrs []netip.Addr) (ipv4, ipv6 abi.Addr) {
	for _, a := range addrs {
		switch {
		case a.Is4() && ipv4.IsZero():
			ipv4 = abi.AddrFrom(a)
		case a.Is6() && ipv6.IsZero():
			ipv6 = abi.AddrFrom(a)
		}
	}
	return ipv4, ipv6
}

// Serves reports whether services are translated, also by programs of an earlier process.
func (d *Dataplane) Serves() (bool, error) {
	c, err := d.objs.GetServiceConfig()
	return c.Flags != 0, err
}

// StopServices detaches the programs of ServeServices. It can be repeated.
func (d *Dataplane) StopServices() error {
	d.pins.Lock()
	defer d.pins.Unlock()
	d.services.close()
	errs := []error{d.objs.DetachSockets(), d.objs.SetServiceConfig(abi.ServiceConfig{})}
	host, err := d.hasHostPolicy()
	if o, oerr := d.objs.GetOverlay(); host || err != nil || oerr != nil || o.Native != 0 || d.config.Master != "" {
		return errors.Join(append(errs, err, oerr)...) // the programs at uplinks have other tasks too
	}
	return errors.Join(append(errs, d.node.do(func() error {
		devices, err := d.objs.AttachedUplinks()
		for _, ifindex := range devices {
			err = errors.Join(err, d.objs.DetachUplink(ifindex))
		}
		return err
	}))...)
}

// attachUplinks attaches the programs for packets from other machines to the devices that
// do not have them. If devices is the complete list (all), it detaches them from all other
// interfaces.
func (d *Dataplane) attachUplinks(devices []int, all bool) (err error) {
	x := &d.services
	places := d.config.MaglevPlaces
	if x.uplinks == nil {
		if x.uplinks, err = d.objs.LoadUplinks(places, d.config.Encrypted && clearsIPsecState(thisKernel()...)); err != nil {
			return err
		}
	}
	if x.devices == nil {
		if places > 0 {
			if err := d.syncer.useMaglev(NewBytesMap("maglev", x.uplinks.Maglev()), places); err != nil {
				return err
			}
		}
		x.devices = map[int]bool{}
	}
	return d.node.do(func() error {
		had, err := d.objs.AttachedUplinks()
		if err != nil {
			return err
		}
		for _, ifindex := range had {
			if all && !slices.Contains(devices, ifindex) {
				err = errors.Join(err, d.objs.DetachUplink(ifindex))
				delete(x.devices, ifindex)
			}
		}
		for _, ifindex := range devices {
			if x.devices[ifindex] && slices.Contains(had, ifindex) {
				continue
			}
			if attached := x.uplinks.Attach(ifindex); attached != nil {
				err = errors.Join(err, attached)
				continue
			}
			x.devices[ifindex] = true
		}
		return err
	})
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
		for _, ifindex := range slices.Sorted(maps.Keys(x.devices)) {
			if slices.Contains(have, ifindex) {
				continue
			}
			l, err := d.node.handle.LinkByIndex(ifindex)
			if err != nil { // it was removed; ServeServices looks for others
				delete(x.devices, ifindex)
				continue
			}
			out = append(out, Drift{Kind: DriftLink, Object: "interface " + l.Attrs().Name, What: "had lost the programs for outside traffic", Err: x.uplinks.Attach(ifindex)})
		}
		return nil
	})
	return out, err
}

// attachSockets attaches the programs for the sockets of the cgroup's processes.
func (d *Dataplane) attachSockets(s ServiceSpec) (err error) {
	if !s.Sockets {
		return d.objs.DetachSockets()
	}
	root, err := cgroupRoot(s.CgroupRoot)
	if err != nil {
		return err
	}
	x := &d.services
	if x.cgroup == root {
		return nil
	}
	if x.sockets == nil {
		if x.sockets, err = d.objs.LoadSockets(); err != nil {
			return err
		}
	}
	if err := x.sockets.Attach(root); err != nil {
		return err
	}
	x.cgroup = root
	return nil
}

// uplink is an interface to clients on other machines.
type uplink struct {
	name            string
	index           int
	hasDefaultRoute bool         // it has a default route
	ethernet        bool         // it uses Ethernet frames
	addrs           []netip.Addr // addresses of the node on it
}

func indexes(all []uplink) (out []int) {
	for _, u := range all {
		out = append(out, u.index)
	}
	return out
}

// findUplinks returns the interfaces to clients on other machines.
func (d *Dataplane) findUplinks(s ServiceSpec) (devices []uplink, err error) {
	links, err := dump(context.Background(), d.node.handle.LinkList)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	byRoute := map[int]bool{}
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := dump(context.Background(), func() ([]netlink.Route, error) { return d.node.handle.RouteList(nil, family) })
		if err != nil {
			return nil, fmt.Errorf("routes: %w", err)
		}
		for _, r := range routes {
			if r.Dst != nil && !r.Dst.IP.IsUnspecified() {
				continue
			}
			byRoute[r.LinkIndex] = true
			for _, hop := range r.MultiPath {
				byRoute[hop.LinkIndex] = true
			}
		}
	}
	for _, l := range links {
		at := l.Attrs()
		if at.Flags&net.FlagLoopback != 0 || at.Name == OverlayDevice || at.Name == NodeSlave || s.HostPrefix != "" && strings.HasPrefix(at.Name, s.HostPrefix) {
			continue
		}
		addrs, err := dump(context.Background(), func() ([]netlink.Addr, error) { return d.node.handle.AddrList(l, netlink.FAMILY_ALL) })
		if err != nil {
			return nil, fmt.Errorf("interface %s: addresses: %w", at.Name, err)
		}
		u := uplink{name: at.Name, index: at.Index, hasDefaultRoute: byRoute[at.Index], ethernet: at.EncapType == "ether"}
		for _, a := range addrs {
			if addr := addrOf(a.IP); slices.Contains(s.Addresses, addr) {
				u.addrs = append(u.addrs, addr)
			}
		}
		if len(s.Devices) == 0 && (len(u.addrs) > 0 || u.hasDefaultRoute) || slices.Contains(s.Devices, at.Name) {
			devices = append(devices, u)
		}
	}
	return devices, nil
}

// setNodeAddresses sets the addresses at which node ports can be reached.
func (d *Dataplane) setNodeAddresses(addrs []netip.Addr) error {
	want := map[abi.IPCacheKey]abi.NodeAddress{}
	for _, a := range addrs {
		want[abi.IPCacheKey{Addr: abi.AddrFrom(a)}] = abi.NodeAddress{}
	}
	_, err := syncMap(NewKernelMap[abi.IPCacheKey, abi.NodeAddress]("node_addresses", d.objs.Maps()["node_addresses"]), want)
	return err
}

// natPorts returns the ports for translated source addresses. They are above the ports that
// the calling thread's network namespace uses for its own sockets, so there are no
// conflicts.
func natPorts() (first, last uint16, err error) {
	const file, fewest = "/proc/sys/net/ipv4/ip_local_port_range", 1024
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, 0, err
	}
	var low, high int
	if _, err := fmt.Sscan(string(text), &low, &high); err != nil {
		return 0, 0, fmt.Errorf("%s: %w", file, err)
	}
	if high > math.MaxUint16-fewest {
		return 0, 0, fmt.Errorf("%s: the range %d to %d leaves too few ports above it for clients of services; its end must be %d or lower", file, low, high, math.MaxUint16-fewest)
	}
	return uint16(high + 1), math.MaxUint16, nil
}

// cgroupRoot finds the mount point of the cgroup2 at or below a folder. It contains the
// processes of all containers.
func cgroupRoot(folder string) (string, error) {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(mounts)) {
		// ID PARENT DEVICE ROOT PLACE OPTIONS... - TYPE SOURCE OPTIONS (proc(5))
		before, after, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(before); strings.HasPrefix(after, "cgroup2 ") && len(fields) > 4 && strings.HasPrefix(fields[4]+"/", folder+"/") {
			return fields[4], nil
		}
	}
	if folder != "" {
		return folder, nil // a group inside the cgroup2
	}
	return "", errors.New("no cgroup2 is mounted, so processes cannot reach services; mount one (`mount -t cgroup2 none /run/cgroup2`), and name it with --cgroup-root")
}
