package dataplane

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/system"
)

// adoptedInterfaces is the kind of the veth pairs that somebody else made. Their owner decides
// how they should be, so only the programs on their host sides are checked and repaired.
type adoptedInterfaces struct {
	d         *Dataplane
	adoptions sync.Map // key: interface number, value: time of its adoption
}

var _ interfaceKind = (*adoptedInterfaces)(nil)

// FindInterface describes the interface that somebody else made for a container: one side
// of a veth pair whose other side is on this node. An empty containerName means "eth0".
//
// The error is ErrNoNamespace, ErrNoInterface, ErrNotContainer or ErrNotAdoptable.
func (d *Dataplane) FindInterface(ctx context.Context, netns, containerName string) (InterfaceSpec, error) {
	if containerName == "" {
		containerName = "eth0"
	}
	s := InterfaceSpec{ContainerName: containerName, NetnsPath: netns, Adopted: true}
	if err := d.mode.checkAdoption(); err != nil {
		return s, fmt.Errorf("network namespace %s: %w", netns, err)
	}
	pod, err := openNamespace(netns)
	if err != nil {
		return s, err
	}
	defer pod.close()
	if same, err := d.node.is(pod); err != nil || same {
		return s, errors.Join(err, fmt.Errorf("network namespace %s: %w: it is that of the node; give that of the container", netns, ErrNotContainer))
	}
	peer, err := pod.link(containerName)
	if err != nil {
		return s, err
	}
	if peer == nil {
		return s, fmt.Errorf("network namespace %s: interface %s: %w", netns, containerName, ErrNoInterface)
	}
	host, err := d.hostSideOf(pod, peer)
	if err != nil {
		return s, fmt.Errorf("network namespace %s: interface %s: %w", netns, containerName, err)
	}
	if master := host.Attrs().MasterIndex; master != 0 {
		bridge, err := d.node.handle.LinkByIndex(master)
		if err != nil {
			return s, fmt.Errorf("interface %s: bridge: %w", host.Attrs().Name, err)
		}
		s.Bridge = bridge.Attrs().Name
	}
	s.HostName, s.MAC = host.Attrs().Name, [6]byte(peer.Attrs().HardwareAddr)
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return pod.handle.AddrList(peer, netlink.FAMILY_ALL) })
	if err != nil {
		return s, fmt.Errorf("network namespace %s: addresses: %w", netns, err)
	}
	for _, a := range addrs {
		ip, _ := netip.AddrFromSlice(a.IP)
		if ip = ip.Unmap(); !ip.IsGlobalUnicast() {
			continue
		}
		addr := &s.IPv6
		if ip.Is4() {
			addr = &s.IPv4
		}
		if addr.IsValid() {
			return s, fmt.Errorf("network namespace %s: interface %s: %w: it has the addresses %s and %s, but policy supports only one address of each family",
				netns, containerName, ErrNotAdoptable, *addr, ip)
		}
		*addr = ip
	}
	if !s.IPv4.IsValid() && !s.IPv6.IsValid() {
		return s, fmt.Errorf("network namespace %s: interface %s: %w: it has no address yet", netns, containerName, ErrNotAdoptable)
	}
	return s, nil
}

// ContainerInterfaces returns the interfaces of a container that FindInterface can
// describe, each with the name of its host side. It returns none for the node's own network
// namespace.
func (d *Dataplane) ContainerInterfaces(ctx context.Context, netns string) (map[string]string, error) {
	pod, err := openNamespace(netns)
	if err != nil {
		return nil, err
	}
	defer pod.close()
	if same, err := d.node.is(pod); err != nil || same {
		return nil, err
	}
	links, err := dump(ctx, func() ([]netlink.Link, error) { return pod.handle.LinkList() })
	found := map[string]string{}
	for _, l := range links {
		if host, err := d.hostSideOf(pod, l); err == nil {
			found[l.Attrs().Name] = host.Attrs().Name
		}
	}
	return found, err
}

// hostSideOf finds the host side of a container's veth pair.
func (d *Dataplane) hostSideOf(pod *namespace, peer netlink.Link) (netlink.Link, error) {
	if peer.Type() != "veth" {
		return nil, fmt.Errorf("%w: it is a %s interface, want veth", ErrNotAdoptable, peer.Type())
	}
	host, err := d.node.handle.LinkByIndex(peer.Attrs().ParentIndex)
	if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil, err
	}
	id, idErr := d.node.handle.GetNetNsIdByFd(int(pod.file.Fd()))
	if idErr != nil {
		return nil, fmt.Errorf("id of the namespace: %w", idErr)
	}
	if err != nil || !arePair(host, peer) || host.Attrs().NetNsID != id {
		return nil, fmt.Errorf("%w: its other side is not in this node's network namespace", ErrNotAdoptable)
	}
	if isOurs(host, d.config.GatewayMAC) {
		return nil, fmt.Errorf("%w: varve made it", ErrNotAdoptable)
	}
	return host, nil
}

// find returns the interface number of an adopted interface's host side, if it is
// still the same interface.
func (a *adoptedInterfaces) find(ctx context.Context, s InterfaceSpec) (int, error) {
	d := a.d
	now, err := d.FindInterface(ctx, s.NetnsPath, s.ContainerName)
	if err != nil {
		return 0, err
	}
	host, err := d.node.link(s.HostName)
	if err == nil && (host == nil || now.HostName != s.HostName) {
		err = fmt.Errorf("interface %s: %w: the container now has %s", s.HostName, ErrNoInterface, now.HostName)
	}
	if err != nil {
		return 0, err
	}
	return host.Attrs().Index, nil
}

// activate attaches the programs to an interface that is in use. Before that, it
// adds the existing connections of the container to conntrack. Otherwise a server's reply
// would look like a new connection from the server.
func (a *adoptedInterfaces) activate(ctx context.Context, s InterfaceSpec) error {
	d := a.d
	ifindex, err := a.find(ctx, s)
	if err != nil {
		return err
	}
	d.pins.Lock()
	defer d.pins.Unlock()
	learn, err := d.flowImporter(s, ifindex)
	if err != nil {
		return err
	}
	learn(ebpf.UpdateNoExist)
	if err := d.refreshDevices(ctx); err != nil {
		return err
	}
	a.adoptions.Store(ifindex, time.Now())
	if err := d.node.do(func() error { return d.guard.Attach(ifindex) }); err != nil {
		return fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	learn(ebpf.UpdateAny) // connections opened since the first call, which the programs may have seen reversed
	return nil
}

// ensure adds the existing connections of a container to conntrack before its rows are written. If the
// container is the client of a server that was adopted earlier, the first packet that the programs saw may have been a
// reply. Then the entry says that the server opened the connection, and the container's ingress policy would drop the
// next packet.
func (a *adoptedInterfaces) ensure(ctx context.Context, s InterfaceSpec) (ifindex int, err error) {
	d := a.d
	ifindex, err = a.find(ctx, s)
	if err != nil {
		return 0, err
	}
	d.pins.Lock()
	defer d.pins.Unlock()
	learn, err := d.flowImporter(s, ifindex)
	if err != nil {
		return 0, err
	}
	learn(ebpf.UpdateNoExist)
	return ifindex, nil
}

// flowImporter returns a function that adds the container's new connections to conntrack. It does
// nothing if the interface already has programs, which see them.
func (d *Dataplane) flowImporter(s InterfaceSpec, ifindex int) (learn func(ebpf.MapUpdateFlags), err error) {
	var attached []int
	if err := d.node.do(func() (err error) { attached, err = d.objs.Attached(); return err }); err != nil {
		return nil, err
	}
	if slices.Contains(attached, ifindex) {
		return func(ebpf.MapUpdateFlags) {}, nil
	}
	known := map[connection]bool{}
	return func(how ebpf.MapUpdateFlags) {
		if err := d.importFlows(s, ifindex, known, how); err != nil {
			d.log.Warn("cannot read the connections of a container before policy applies to it; some may break", "interface", s.HostName, "error", err)
		}
	}, nil
}

// adoptionGrace is how long after an adoption a reply can still arrive on a connection
// that conntrack does not know.
const adoptionGrace = 2 * time.Second

// isReversedFlow reports whether an event seems to be about a reply that came first after an
// adoption. Such a flow looks as if the server had opened it.
func (a *adoptedInterfaces) isReversedFlow(e *Event) bool {
	if e.Type != abi.EventNewFlow || e.SrcPort >= firstEphemeralPort || e.DstPort < firstEphemeralPort || e.Protocol != unix.IPPROTO_TCP && e.Protocol != unix.IPPROTO_UDP {
		return false
	}
	at, ok := a.adoptions.Load(e.Ifindex)
	if ok && time.Since(at.(time.Time)) >= adoptionGrace {
		a.adoptions.Delete(e.Ifindex)
		return false
	}
	return ok
}

func (a *adoptedInterfaces) remove(ctx context.Context, hostName string) error {
	d := a.d
	host, err := d.node.link(hostName)
	if err != nil {
		return err
	}
	if host != nil {
		if err := drainProxied(ctx, d.node, d.objs, d.syncer.putEndpoint, host.Attrs().Index); err != nil {
			d.log.Warn("a container leaves while a proxy may still handle its requests; some may fail", "interface", hostName, "error", err)
		}
		if err := disownAddresses(d.objs, d.syncer.putAddress, host.Attrs().Index); err != nil {
			d.log.Warn("a container may lose packets while it leaves", "interface", hostName, "error", err)
		}
	}
	if err := d.withPins(func() error {
		if host != nil {
			if err := d.guard.Detach(host.Attrs().Index); err != nil {
				return err
			}
		}
		_, err := d.objs.PruneLinks()
		return err
	}); err != nil {
		return fmt.Errorf("interface %s: %w", hostName, err)
	}
	return nil
}

func (a *adoptedInterfaces) suspects(ctx context.Context, all []Bound) (hostNames []string, err error) {
	links, err := linksByIndex(ctx, a.d.node)
	if err != nil {
		return nil, err
	}
	err = a.d.withPins(func() error {
		for _, b := range all {
			if links[b.Ifindex] == nil || !a.d.hasPrograms(b.Ifindex) {
				hostNames = append(hostNames, b.HostName)
			}
		}
		return nil
	})
	return hostNames, err
}

func (a *adoptedInterfaces) repair(ctx context.Context, b Bound) ([]Drift, error) {
	links, err := linksByIndex(ctx, a.d.node)
	if err != nil {
		return nil, err
	}
	if links[b.Ifindex] == nil {
		return goneInterface(b), nil
	}
	return a.d.repairPrograms(b)
}

// connection is a connected socket of a container.
type connection struct {
	protocol      uint8
	local, remote netip.AddrPort
	accepted      bool // the remote side opened it
}

// firstEphemeralPort is the start of net.ipv4.ip_local_port_range, from which clients get their ports.
const firstEphemeralPort = 32768

// isUDPClient reports whether the container is certainly the client of a UDP server.
func (c connection) isUDPClient() bool {
	return c.protocol == unix.IPPROTO_UDP && c.local.Port() >= firstEphemeralPort && c.remote.Port() < firstEphemeralPort
}

const listeningTCP = 1 << 10

// connections returns the connections in the calling thread's network namespace.
func connections() (out []connection, err error) {
	listening := map[uint16]bool{}
	for _, q := range []struct {
		protocol uint8
		states   uint32
	}{{unix.IPPROTO_TCP, listeningTCP}, {unix.IPPROTO_TCP, connectedTCP}, {unix.IPPROTO_UDP, connectedUDP}} {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			list := nl.NewNetlinkRequest(sockDiagByFamily, unix.NLM_F_DUMP)
			list.AddData(&diagRequest{family: family, protocol: q.protocol, states: q.states})
			sockets, err := list.Execute(unix.NETLINK_INET_DIAG, 0)
			if err != nil {
				return nil, fmt.Errorf("list sockets of protocol %d: %w", q.protocol, err)
			}
			for _, s := range sockets {
				if len(s) < diagMessageIDAt+diagIDBytes {
					continue
				}
				c := connectionOf([diagIDBytes]byte(s[diagMessageIDAt:]), family)
				if c.protocol = q.protocol; q.states == listeningTCP {
					listening[c.local.Port()] = true
					continue
				}
				c.accepted = q.protocol == unix.IPPROTO_TCP && listening[c.local.Port()]
				out = append(out, c)
			}
		}
	}
	return out, nil
}

// connectionOf reads struct inet_diag_sockid.
func connectionOf(id [diagIDBytes]byte, family uint8) connection {
	end := func(portAt, addrAt int) netip.AddrPort {
		addr := netip.AddrFrom16([16]byte(id[addrAt:])).Unmap()
		if family == unix.AF_INET {
			addr = netip.AddrFrom4([4]byte(id[addrAt:]))
		}
		return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(id[portAt:]))
	}
	return connection{local: end(0, 4), remote: end(2, 20)}
}

// importFlows adds the connections of a container to conntrack, except for those in known.
// The entries look as if they were judged before the last change of policy. So the next
// packet of each is judged, in the direction in which the connection was opened. Readers of
// events get an event for each connection. Each connection is added to known.
func (d *Dataplane) importFlows(s InterfaceSpec, ifindex int, known map[connection]bool, how ebpf.MapUpdateFlags) error {
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return err
	}
	defer pod.close()
	var all []connection
	if err := pod.do(func() (err error) { all, err = connections(); return err }); err != nil {
		return err
	}
	now, err := bootSeconds()
	if err != nil {
		return err
	}
	for _, c := range all {
		if a := c.local.Addr(); known[c] || a != s.IPv4 && a != s.IPv6 || a == c.remote.Addr() {
			continue // it uses another interface
		}
		if err := d.importFlow(s, ifindex, c, now, how); err != nil && !errors.Is(err, ebpf.ErrKeyExist) {
			return fmt.Errorf("connection %s to %s: %w", c.local, c.remote, err)
		}
		known[c] = true
		d.reportImportedFlow(ifindex, c)
	}
	return nil
}

// reportImportedFlow reports an existing connection as a flow that was seen. Otherwise a policy
// that is generated from the flow record would not allow it.
func (d *Dataplane) reportImportedFlow(ifindex int, c connection) {
	tell := d.eventHandler.Load()
	var own abi.EndpointValue
	if tell == nil || d.objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: uint32(ifindex)}, &own) != nil {
		return
	}
	from, to, direction := c.local, c.remote, abi.Egress
	if c.accepted {
		from, to, direction = c.remote, c.local, abi.Ingress
	}
	peers := bpf.Lookup{Objects: d.objs}
	_ = (*tell)(Event{
		Type: abi.EventNewFlow, Direction: direction, SinceBoot: system.SinceBoot(), Endpoint: own.ID, Ifindex: ifindex, Protocol: c.protocol,
		Src: from.Addr(), Dst: to.Addr(), SrcPort: from.Port(), DstPort: to.Port(),
		SrcPeer: peers.Peer(abi.AddrFrom(from.Addr())), DstPeer: peers.Peer(abi.AddrFrom(to.Addr())),
	})
}

func (d *Dataplane) importFlow(s InterfaceSpec, ifindex int, c connection, now uint32, how ebpf.MapUpdateFlags) error {
	ends, local := [2]netip.AddrPort{c.local, c.remote}, uint32(0)
	if c.local.Compare(c.remote) > 0 {
		ends, local = [2]netip.AddrPort{c.remote, c.local}, 1
	}
	v := abi.CTValue{
		Generation: d.objs.GenerationSum(abi.AddrFrom(c.local.Addr()), abi.AddrFrom(c.remote.Addr())) - 1,
		Flags:      abi.CTSeenReply | local, ExpiresSeconds: now + d.settings.OtherSeconds,
	}
	if c.accepted {
		v.Flags ^= abi.CTOrigin
	}
	if c.protocol == unix.IPPROTO_TCP {
		v.ExpiresSeconds = now + d.settings.TCPEstablishedSeconds
	}
	for i := range v.Side {
		v.Side[i].ByHost = 1
		if c.protocol == unix.IPPROTO_TCP {
			v.Side[i].TCP = abi.TCPSyn | abi.TCPData
		}
	}
	v.Side[local].Ifindex, v.Side[local].MAC = uint32(ifindex), s.MAC
	var ports [2][2]byte
	for i, e := range ends {
		binary.BigEndian.PutUint16(ports[i][:], e.Port())
	}
	m, key := d.objs.CT4, any(nil)
	if c.local.Addr().Is4() {
		key = abi.CT4Key{Addr: [2][4]byte{ends[0].Addr().As4(), ends[1].Addr().As4()}, PortBE: ports, Protocol: c.protocol}
	} else {
		m, key = d.objs.CT6, abi.CT6Key{Addr: [2][16]byte{ends[0].Addr().As16(), ends[1].Addr().As16()}, PortBE: ports, Protocol: c.protocol}
	}
	err := m.Update(key, v, how)
	var old abi.CTValue
	// Replace an entry that has the wrong direction; see [adoptedInterfaces.ensure].
	if errors.Is(err, ebpf.ErrKeyExist) && c.isUDPClient() && m.Lookup(key, &old) == nil && (old.Flags^v.Flags)&abi.CTOrigin != 0 {
		return m.Update(key, v, ebpf.UpdateAny)
	}
	return err
}
