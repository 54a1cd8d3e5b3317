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

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/uplink"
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
	// Beside: kube-proxy serves the node's own processes and other machines. Only packets of containers are
	// translated, so that their egress policy applies to the backend.
	Beside bool
}

// serviceState contains what this run of the agent has loaded and attached for services.
type serviceState struct {
	sockets  *bpf.Sockets
	cgroup   string
	inside   bool // this process is in cgroup
	beside   bool // serveContainers has detached what other clients need
	unserved unservedState
	hooked   map[int]uint64 // the rows of the map hooked, by interface number; nil: they are not known
}

func (x *serviceState) close() {
	if x.sockets != nil {
		x.sockets.Close()
	}
	*x = serviceState{}
}

// ServeServices makes the node translate packets to services. The programs stay attached
// when the agent ends. Call it again when the node's addresses or interfaces may have
// changed.
func (d *Dataplane) ServeServices(s ServiceSpec) error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	// If the sockets of containers are not translated, their packets are translated when
	// they leave the container.
	c := abi.ServiceConfig{NodePortMin: cmp.Or(s.FirstNodePort, fsm.FirstNodePort), NodePortMax: cmp.Or(s.LastNodePort, fsm.LastNodePort), Flags: abi.ServicesPackets}
	if s.Sockets {
		c.Flags |= abi.ServicesSockets
	}
	if s.HostSockets {
		c.Flags |= abi.ServicesHostSockets
	}
	if s.Beside {
		return d.serveContainers(s, c)
	}
	d.services.beside = false
	c.Flags |= d.hostRuleFlags()
	outside, err := uplink.Find(d.node.Namespace, s.Devices, s.Addresses, s.HostPrefix)
	if err != nil {
		return fmt.Errorf("services: %w", err)
	}
	var main []netip.Addr
	for _, u := range outside {
		if u.HasDefaultRoute {
			main = append(main, u.Addrs...)
		}
	}
	main = append(slices.DeleteFunc(main, func(a netip.Addr) bool { return !slices.Contains(s.Addresses, a) }), s.Addresses...)
	c.Source4, c.Source6 = uplink.SourceOf(main)
	if err := d.node.Do(func() (err error) {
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
	err = d.uplinks.AttachForServices(outside, s.HostPrefix)
	if d.uplinks.Programs() != nil { // one interface that fails does not stop the others
		err = errors.Join(err, d.masquerade(s.Masquerade && err == nil, outside, main))
	}
	return errors.Join(err, d.attachSockets(s), d.node.NotePins())
}

// serveContainers does the work of ServeServices for [ServiceSpec.Beside]. The connections of containers go on.
func (d *Dataplane) serveContainers(s ServiceSpec, c abi.ServiceConfig) error {
	c.Flags = abi.ServicesPackets | abi.ServicesBeside
	err := errors.Join(d.setNodeAddresses(slices.Concat(s.Addresses, s.LocalAddresses)), d.objs.SetServiceConfig(c))
	if err != nil || d.services.beside {
		return err
	}
	d.services.close()
	err = errors.Join(d.forgetStaleAddresses(), d.objs.DetachSockets(), d.uplinks.StopServices(d.config.Master != ""))
	err = errors.Join(err, hostnet.RouteDetours(context.Background(), d.node.Namespace, d.firewall.Spec(), nil))
	d.services.beside = err == nil
	return err
}

// masquerade sets the source address for packets that leave the node, for each uplink. If on is set, the programs
// masquerade packets of containers, and the firewall rules stop doing so.
func (d *Dataplane) masquerade(on bool, at []uplink.Device, main []netip.Addr) error {
	if err := d.uplinks.SetSources(at, main, hostnet.Gateways(d.firewall.Spec())); err != nil {
		return err
	}
	ranges, _ := d.uplinks.Programs().Masquerade()
	return d.firewall.MasqueradeByPrograms(on, ranges)
}

// Serves reports whether services are translated for all clients, also by programs of an earlier process.
func (d *Dataplane) Serves() (bool, error) {
	c, err := d.objs.GetServiceConfig()
	return c.Flags != 0 && c.Flags&abi.ServicesBeside == 0, err
}

// ServesOwnSockets reports whether [Dataplane.ServeServices] has attached programs that translate this process's sockets.
func (d *Dataplane) ServesOwnSockets() bool {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	return d.services.cgroup != "" && d.services.inside
}

// attachSockets attaches the programs for the sockets of the cgroup's processes.
func (d *Dataplane) attachSockets(s ServiceSpec) (err error) {
	if !s.Sockets {
		return d.objs.DetachSockets()
	}
	root, err := kernel.CgroupRoot(s.CgroupRoot)
	if err != nil {
		return err
	}
	x := &d.services
	if x.cgroup == root {
		if x.sockets.Attached(root) {
			return nil
		}
		d.node.Log.Warn("programs for services were detached; they are attached again", "cgroup", root)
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
	x.cgroup, x.inside = root, kernel.HasSelf(root)
	return nil
}

// setNodeAddresses sets the addresses at which node ports can be reached.
func (d *Dataplane) setNodeAddresses(addrs []netip.Addr) error {
	want := map[abi.IPCacheKey]abi.NodeAddress{}
	for _, a := range addrs {
		want[abi.IPCacheKey{Addr: abi.AddrFrom(a)}] = abi.NodeAddress{}
	}
	_, err := bpfmap.Sync("node_addresses", d.objs.Maps()["node_addresses"], want)
	return err
}

// natPorts returns the ports for translated source addresses. They are above the ports that
// the calling thread's network namespace uses for its own sockets, if enough are left.
// Otherwise both share the highest ports: the programs note which of them the host's own flows use.
func natPorts() (first, last uint16, err error) {
	const fewest, usualEnd = 1024, 60999
	_, high, err := localPorts()
	if err != nil {
		return 0, 0, err
	}
	if high > math.MaxUint16-fewest {
		high = usualEnd
	}
	return uint16(high + 1), math.MaxUint16, nil
}

// localPorts returns the ports that the calling thread's network namespace uses for its own sockets.
func localPorts() (low, high int, err error) {
	const file = "/proc/sys/net/ipv4/ip_local_port_range"
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, 0, err
	}
	if _, err := fmt.Sscan(string(text), &low, &high); err != nil {
		return 0, 0, fmt.Errorf("%s: %w", file, err)
	}
	return low, high, nil
}
