package iface

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// adoptedInterfaces is the kind of the veth pairs that somebody else made. Their owner decides
// how they should be, so only the programs on their host sides are checked and repaired.
type adoptedInterfaces struct {
	*Set
	adoptions sync.Map // key: interface number, value: time of its adoption
}

var _ interfaceKind = (*adoptedInterfaces)(nil)

// Find describes the interface that somebody else made for a container.
func (set *Set) Find(ctx context.Context, netns, containerName string) (datapath.InterfaceSpec, error) {
	if containerName == "" {
		containerName = "eth0"
	}
	s := datapath.InterfaceSpec{ContainerName: containerName, NetnsPath: netns, Adopted: true}
	if err := set.mode.checkAdoption(); err != nil {
		return s, fmt.Errorf("network namespace %s: %w", netns, err)
	}
	pod, err := netspace.Open(netns)
	if err != nil {
		return s, err
	}
	defer pod.Close()
	if same, err := set.node.Is(pod); err != nil || same {
		return s, errors.Join(err,
			fmt.Errorf("network namespace %s: %w: it is that of the node; give that of the container", netns, ErrNotContainer))
	}
	peer, err := pod.Link(containerName)
	if err != nil {
		return s, err
	}
	if peer == nil {
		return s, fmt.Errorf("network namespace %s: interface %s: %w", netns, containerName, datapath.ErrNoInterface)
	}
	host, err := set.hostSideOf(pod, peer)
	if err != nil {
		return s, fmt.Errorf("network namespace %s: interface %s: %w", netns, containerName, err)
	}
	if master := host.Attrs().MasterIndex; master != 0 {
		bridge, err := set.node.Handle.LinkByIndex(master)
		if err != nil {
			return s, fmt.Errorf("interface %s: bridge: %w", host.Attrs().Name, err)
		}
		s.Bridge = bridge.Attrs().Name
	}
	s.HostName, s.MAC = host.Attrs().Name, [6]byte(peer.Attrs().HardwareAddr)
	addrs, err := pod.Addrs(ctx, peer, netlink.FAMILY_ALL)
	if err != nil {
		return s, fmt.Errorf("network namespace %s: addresses: %w", netns, err)
	}
	for _, a := range addrs {
		ip, _ := netip.AddrFromSlice(a.IP)
		ip = ip.Unmap()
		if !ip.IsGlobalUnicast() {
			continue
		}
		addr := &s.IPv6
		if ip.Is4() {
			addr = &s.IPv4
		}
		if addr.IsValid() {
			return s, fmt.Errorf(
				"network namespace %s: interface %s: %w: it has the addresses %s and %s, but policy supports only one address of each family",
				netns, containerName, ErrNotAdoptable, *addr, ip)
		}
		*addr = ip
	}
	if !s.IPv4.IsValid() && !s.IPv6.IsValid() {
		return s, fmt.Errorf("network namespace %s: interface %s: %w: it has no address yet", netns, containerName, ErrNotAdoptable)
	}
	return s, nil
}

// InContainer returns the interfaces that Find can describe, each with the name of its host side.
func (set *Set) InContainer(ctx context.Context, netns string) (map[string]string, error) {
	pod, err := netspace.Open(netns)
	if err != nil {
		return nil, err
	}
	defer pod.Close()
	if same, err := set.node.Is(pod); err != nil || same {
		return nil, err
	}
	links, err := pod.Links(ctx)
	found := map[string]string{}
	for _, l := range links {
		if host, err := set.hostSideOf(pod, l); err == nil { // else it is no veth pair to this node
			found[l.Attrs().Name] = host.Attrs().Name
		}
	}
	return found, err
}

// hostSideOf finds the host side of a container's veth pair.
func (set *Set) hostSideOf(pod *netspace.Namespace, peer netlink.Link) (netlink.Link, error) {
	if peer.Type() != "veth" {
		return nil, fmt.Errorf("%w: it is a %s interface, want veth", ErrNotAdoptable, peer.Type())
	}
	host, err := set.node.Handle.LinkByIndex(peer.Attrs().ParentIndex)
	if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil, err
	}
	id, idErr := set.node.Handle.GetNetNsIdByFd(int(pod.File.Fd()))
	if idErr != nil {
		return nil, fmt.Errorf("id of the namespace: %w", idErr)
	}
	if err != nil || !arePair(host, peer) || host.Attrs().NetNsID != id {
		return nil, fmt.Errorf("%w: its other side is not in this node's network namespace", ErrNotAdoptable)
	}
	if set.node.Owner.IsHostSide(host) {
		return nil, fmt.Errorf("%w: varve made it", ErrNotAdoptable)
	}
	return host, nil
}

// find returns the interface number of an adopted interface's host side, if it is
// still the same interface.
func (a *adoptedInterfaces) find(ctx context.Context, s datapath.InterfaceSpec) (int, error) {
	now, err := a.Find(ctx, s.NetnsPath, s.ContainerName)
	if err != nil {
		return 0, err
	}
	host, err := a.node.Link(s.HostName)
	if err == nil && (host == nil || now.HostName != s.HostName) {
		err = fmt.Errorf("interface %s: %w: the container now has %s", s.HostName, datapath.ErrNoInterface, now.HostName)
	}
	if err != nil {
		return 0, err
	}
	return host.Attrs().Index, nil
}

// activate attaches the programs to an interface that is in use. Before that, it
// adds the existing connections of the container to conntrack. Otherwise a server's reply
// would look like a new connection from the server. A passive node removes the programs of an earlier run instead.
func (a *adoptedInterfaces) activate(ctx context.Context, s datapath.InterfaceSpec) error {
	ifindex, err := a.find(ctx, s)
	if err != nil {
		return err
	}
	if a.config.Passive {
		return a.node.WithPins(func() error { return a.node.Guard.Detach(ifindex) })
	}
	a.node.Pins.Lock()
	defer a.node.Pins.Unlock()
	learn, err := a.config.Flows.Importer(s, ifindex)
	if err != nil {
		return err
	}
	learn(ebpf.UpdateNoExist)
	if err := a.RefreshDevices(ctx); err != nil {
		return err
	}
	a.adoptions.Store(ifindex, time.Now())
	if err := a.node.Do(func() error { return a.node.Guard.Attach(ifindex) }); err != nil {
		return fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	learn(ebpf.UpdateAny) // connections opened since the first call, which the programs may have seen reversed
	return nil
}

// ensure adds the existing connections of a container to conntrack before its rows are written. If the
// container is the client of a server that was adopted earlier, the first packet that the programs saw may have been a
// reply. Then the entry says that the server opened the connection, and the container's ingress policy would drop the
// next packet.
func (a *adoptedInterfaces) ensure(ctx context.Context, s datapath.InterfaceSpec) (ifindex int, err error) {
	ifindex, err = a.find(ctx, s)
	if err != nil {
		return 0, err
	}
	a.node.Pins.Lock()
	defer a.node.Pins.Unlock()
	learn, err := a.config.Flows.Importer(s, ifindex)
	if err != nil {
		return 0, err
	}
	learn(ebpf.UpdateNoExist)
	return ifindex, nil
}

// adoptionGrace is how long after an adoption a reply can still arrive on a connection
// that conntrack does not know.
const adoptionGrace = 2 * time.Second

// IsReversedFlow reports whether an event seems to be about a reply that came first after an
// adoption. Such a flow looks as if the server had opened it.
func (set *Set) IsReversedFlow(e *datapath.Event) bool {
	toClient := e.SrcPort < conntrack.FirstEphemeralPort && e.DstPort >= conntrack.FirstEphemeralPort
	isTCPOrUDP := e.Protocol == unix.IPPROTO_TCP || e.Protocol == unix.IPPROTO_UDP
	if e.Type != abi.EventNewFlow || !toClient || !isTCPOrUDP {
		return false
	}
	at, ok := set.adopted.adoptions.Load(e.Ifindex)
	if ok && time.Since(at.(time.Time)) >= adoptionGrace {
		set.adopted.adoptions.Delete(e.Ifindex)
		return false
	}
	return ok
}

func (a *adoptedInterfaces) remove(ctx context.Context, hostName string) error {
	host, err := a.node.Link(hostName)
	if err != nil {
		return err
	}
	if host != nil {
		if err := drainProxied(ctx, a.node.Namespace, a.node.Objs, a.config.PutEndpoint, host.Attrs().Index); err != nil {
			a.node.Log.Warn("a container leaves while a proxy may still handle its requests; some may fail", "interface", hostName, "error", err)
		}
		if err := disownAddresses(a.node.Objs, a.config.PutAddress, host.Attrs().Index); err != nil {
			a.node.Log.Warn("a container may lose packets while it leaves", "interface", hostName, "error", err)
		}
	}
	if err := a.node.WithPins(func() error {
		if host != nil {
			if err := a.node.Guard.Detach(host.Attrs().Index); err != nil {
				return err
			}
		}
		return a.node.PruneLinks()
	}); err != nil {
		return fmt.Errorf("interface %s: %w", hostName, err)
	}
	return nil
}

func (a *adoptedInterfaces) suspects(ctx context.Context, all []datapath.Bound) (hostNames []string, err error) {
	links, err := a.node.LinksByIndex(ctx)
	if err != nil {
		return nil, err
	}
	err = a.node.WithPins(func() error {
		for _, b := range all {
			if links[b.Ifindex] == nil || (!a.config.Passive && !a.hasPrograms(b.Ifindex)) {
				hostNames = append(hostNames, b.HostName)
			}
		}
		return nil
	})
	return hostNames, err
}

func (a *adoptedInterfaces) repair(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error) {
	links, err := a.node.LinksByIndex(ctx)
	if err != nil {
		return nil, err
	}
	if links[b.Ifindex] == nil {
		return goneInterface(b), nil
	}
	if a.config.Passive {
		return nil, nil
	}
	return a.repairPrograms(b)
}
