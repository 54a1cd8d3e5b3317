package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/cgroups"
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
	// route or an address. "eth+" matches each name that begins with "eth", and "!" before an entry excludes what it
	// matches. The first entry that matches decides.
	Devices []string
	// Addresses are the node's own addresses, at which node ports can be reached.
	Addresses []netip.Addr
	// LocalAddresses are further addresses with node ports. Translated sources never get them.
	LocalAddresses []netip.Addr
	// FirstNodePort and LastNodePort enclose all node ports; 0: the ends of the default range.
	FirstNodePort, LastNodePort uint16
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
	inside  bool // this process is in cgroup
	devices map[int]uplinkPrograms
	// serviceLinks are the interfaces to clients on other machines.
	serviceLinks []int
	// nativeLinks are the interfaces to endpoints of other nodes without the tunnel.
	nativeLinks []int
	// addressedLinks have an address. In a cluster, packets that leave there need a hint (bpf/include/packet/hint.h).
	addressedLinks []int
	nodesCheckedAt time.Time
	// hostPolicy says that policies for the node itself apply, at all interfaces.
	hostPolicy bool
	// containerPrefix is ServiceSpec.HostPrefix.
	containerPrefix string
	unserved        unservedState
}

// stopServing releases what only services need.
func (x *serviceState) stopServing() {
	if x.sockets != nil {
		x.sockets.Close()
	}
	x.sockets, x.cgroup, x.serviceLinks, x.unserved = nil, "", nil, unservedState{}
}

func (x *serviceState) close() {
	x.stopServing()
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
	c := abi.ServiceConfig{NodePortMin: cmp.Or(s.FirstNodePort, fsm.FirstNodePort), NodePortMax: cmp.Or(s.LastNodePort, fsm.LastNodePort), Flags: abi.ServicesPackets}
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
	main = append(slices.DeleteFunc(main, func(a netip.Addr) bool { return !slices.Contains(s.Addresses, a) }), s.Addresses...)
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
	if err := d.setNodeAddresses(slices.Concat(s.Addresses, s.LocalAddresses)); err != nil {
		return err
	}
	if err := d.forgetStaleAddresses(); err != nil {
		return err
	}
	if err := d.objs.SetServiceConfig(c); err != nil {
		return err
	}
	d.services.serviceLinks, d.services.containerPrefix = indexes(outside), s.HostPrefix
	if err = d.attachUplinks(true); d.services.uplinks != nil { // one interface that fails does not stop the others
		err = errors.Join(err, d.masquerade(s.Masquerade && err == nil, outside, main))
	}
	return errors.Join(err, d.attachSockets(s), d.notePins())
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

// ServesOwnSockets reports whether [Dataplane.ServeServices] has attached programs that translate this process's sockets.
func (d *Dataplane) ServesOwnSockets() bool {
	d.pins.Lock()
	defer d.pins.Unlock()
	return d.services.cgroup != "" && d.services.inside
}

// StopServices detaches the programs of ServeServices. It can be repeated.
func (d *Dataplane) StopServices() error {
	d.pins.Lock()
	defer d.pins.Unlock()
	d.services.stopServing()
	errs := []error{d.objs.DetachSockets(), d.objs.SetServiceConfig(abi.ServiceConfig{})}
	host, err := d.hasHostPolicy()
	if o, oerr := d.objs.GetOverlay(); host || err != nil || oerr != nil || o != (abi.Overlay{}) || len(d.mode.uplinks()) > 0 {
		return errors.Join(append(errs, err, oerr)...) // the programs at uplinks have other tasks too
	}
	d.services.close()
	return errors.Join(append(errs, d.node.do(func() error {
		devices, err := d.objs.AttachedUplinks()
		for _, ifindex := range devices {
			err = errors.Join(err, d.objs.DetachUplink(ifindex))
		}
		return err
	}))...)
}

// attachSockets attaches the programs for the sockets of the cgroup's processes.
func (d *Dataplane) attachSockets(s ServiceSpec) (err error) {
	if !s.Sockets {
		return d.objs.DetachSockets()
	}
	root, err := cgroups.Root(s.CgroupRoot)
	if err != nil {
		return err
	}
	x := &d.services
	if x.cgroup == root {
		if x.sockets.Attached(root) {
			return nil
		}
		d.log.Warn("programs for services were detached; they are attached again", "cgroup", root)
		x.cgroup = ""
	}
	if x.sockets == nil {
		if x.sockets, err = d.objs.LoadSockets(); err != nil {
			return err
		}
	}
	if err := x.sockets.Attach(root); err != nil {
		return fmt.Errorf("the programs at the socket cannot be attached; `bpftool cgroup show %s` lists those of others: %w", root, err)
	}
	x.cgroup, x.inside = root, cgroups.HasSelf(root)
	return nil
}

// uplink is an interface to clients on other machines.
type uplink struct {
	name            string
	index           int
	hasDefaultRoute bool         // it has a default route
	addrs           []netip.Addr // addresses of the host on it; first those of ServiceSpec.Addresses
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
	addrs, err := dump(context.Background(), func() ([]netlink.Addr, error) { return d.node.handle.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
	}
	own, others, addressed := map[int][]netip.Addr{}, map[int][]netip.Addr{}, map[int]bool{}
	slices.SortStableFunc(addrs, func(a, b netlink.Addr) int { return cmp.Compare(sourceRank(a), sourceRank(b)) })
	for _, a := range addrs {
		addr := addrOf(a.IP)
		switch {
		case slices.Contains(s.Addresses, addr):
			own[a.LinkIndex] = append(own[a.LinkIndex], addr)
		case addr.IsGlobalUnicast():
			others[a.LinkIndex] = append(others[a.LinkIndex], addr)
		}
		addressed[a.LinkIndex] = addressed[a.LinkIndex] || addr.Is4() && addr != portAddress || addr.IsGlobalUnicast()
	}
	for _, l := range links {
		at := l.Attrs()
		if !leadsOutside(l, s.HostPrefix) {
			continue
		}
		u := uplink{name: at.Name, index: at.Index, hasDefaultRoute: byRoute[at.Index], addrs: append(own[at.Index], others[at.Index]...)}
		if isDevice(s.Devices, at, addressed[at.Index] || u.hasDefaultRoute) {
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
// the calling thread's network namespace uses for its own sockets, if enough are left.
// Otherwise both share the highest ports: the programs note which of them the host's own flows use.
func natPorts() (first, last uint16, err error) {
	const file, fewest, usualEnd = "/proc/sys/net/ipv4/ip_local_port_range", 1024, 60999
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, 0, err
	}
	var low, high int
	if _, err := fmt.Sscan(string(text), &low, &high); err != nil {
		return 0, 0, fmt.Errorf("%s: %w", file, err)
	}
	if high > math.MaxUint16-fewest {
		high = usualEnd
	}
	return uint16(high + 1), math.MaxUint16, nil
}
