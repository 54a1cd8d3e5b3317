package iface

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/timing"
)

// ipvlanSlaves is the mode in which containers get IPVLAN slaves of Config.Master, in layer
// 3 mode. Then the programs are in the containers' namespaces, on filters of the slaves. The
// agent recognises its slaves by their group and by their alias, which is the HostName of
// the endpoint. master.go has what this mode needs on the node.
type ipvlanSlaves struct {
	*Set
	slaves slaves
}

var _ nodeMode = (*ipvlanSlaves)(nil)

func (*ipvlanSlaves) reattach(hostName string) (int, error) {
	return 0, fmt.Errorf("interface %s: %w: an IPVLAN slave has no host side", hostName, datapath.ErrNoInterface)
}

func (*ipvlanSlaves) checkAdoption() error {
	return fmt.Errorf("%w: this node connects containers by IPVLAN", ErrNotAdoptable)
}

// slaves remembers the namespace of each slave, by HostName. The zero value is ready to
// use.
type slaves struct {
	sync.Mutex
	netns map[string]string
}

func (x *slaves) set(hostName, netns string) {
	x.Lock()
	defer x.Unlock()
	if x.netns == nil {
		x.netns = map[string]string{}
	}
	x.netns[hostName] = netns
}

func (x *slaves) take(hostName string) string {
	x.Lock()
	defer x.Unlock()
	netns := x.netns[hostName]
	delete(x.netns, hostName)
	return netns
}

// slaveIn finds an endpoint's slave in a namespace; nil if it is not there.
func slaveIn(ctx context.Context, o kernel.Owner, n *netspace.Namespace, hostName string) (netlink.Link, error) {
	links, err := n.Links(ctx)
	if err != nil {
		return nil, fmt.Errorf("interfaces in %s: %w", n.Path, err)
	}
	if i := slices.IndexFunc(links, func(l netlink.Link) bool { return o.MadeSlave(l) && l.Attrs().Alias == hostName }); i >= 0 {
		return links[i], nil
	}
	return nil, nil
}

// master returns the interface whose slaves the containers get.
func (set *Set) master() (netlink.Link, error) {
	l, err := set.node.Link(set.config.Master)
	if err == nil && l == nil {
		err = fmt.Errorf("interface %s: %w: it is needed for the IPVLAN slaves of containers", set.config.Master, datapath.ErrNoInterface)
	}
	return l, err
}

// MasterMAC returns the MAC address of the IPVLAN master.
func (set *Set) MasterMAC() (mac [6]byte, err error) {
	l, err := set.master()
	if err == nil {
		copy(mac[:], l.Attrs().HardwareAddr)
	}
	return mac, err
}

// addressTimeout is how long a container waits for its address. The slave that had it
// before disappears only some time after its namespace.
const addressTimeout = 10 * time.Second

func (x *ipvlanSlaves) ensure(ctx context.Context, s datapath.InterfaceSpec) (int, error) {
	s, err := withDefaults(s)
	if err != nil {
		return 0, err
	}
	switch {
	case s.IngressRate > 0:
		return 0, fmt.Errorf("interface %s: %w: only the traffic that it sends can be limited", s.HostName, ErrByIPVLAN)
	case s.BigTCP4 || s.BigTCP6:
		return 0, fmt.Errorf("interface %s: %w: request no BIG TCP", s.HostName, ErrByIPVLAN)
	}
	pod, err := netspace.Open(s.NetnsPath)
	if err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.Close()
	if err := checkContainer(ctx, x.node.Namespace, pod, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	l, err := slaveIn(ctx, x.node.Owner, pod, s.HostName)
	if err != nil {
		return 0, err
	}
	there, err := pod.Link(s.ContainerName)
	if err != nil {
		return 0, err
	}
	if there != nil && (l == nil || there.Attrs().Index != l.Attrs().Index) {
		return 0, fmt.Errorf("interface %s in network namespace %s: %w; remove it or choose another name for the container's interface",
			s.ContainerName, s.NetnsPath, ErrForeignInterface)
	}
	if l == nil {
		l, err = x.makeSlave(ctx, pod, s)
	}
	if err == nil {
		err = x.prepareSlave(ctx, pod, l, s)
	}
	if err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	x.slaves.set(s.HostName, s.NetnsPath)
	return l.Attrs().Index, nil
}

// makeSlave creates the slave in the node's namespace and moves it, down, into the
// container's. So its interface number comes from the node and is not used again soon. The
// programs recognise endpoints by this number, whatever namespace they are in.
func (x *ipvlanSlaves) makeSlave(ctx context.Context, pod *netspace.Namespace, s datapath.InterfaceSpec) (netlink.Link, error) {
	const tries = 64
	by := x.node.Owner
	master, err := x.master()
	if err != nil {
		return nil, err
	}
	for range tries {
		if err := x.removeStray(s.HostName); err != nil {
			return nil, err
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.ParentIndex, attrs.Group = s.HostName, master.Attrs().Index, by.Group
		if err := x.node.Handle.LinkAdd(&netlink.IPVlan{LinkAttrs: attrs, Mode: netlink.IPVLAN_MODE_L3}); err != nil {
			return nil, fmt.Errorf("create IPVLAN slave of %s: %w", x.config.Master, err)
		}
		made, err := x.node.NewLink(s.HostName)
		if err == nil {
			err = x.node.Handle.LinkSetAlias(made, s.HostName)
		}
		if err == nil {
			err = x.node.Handle.LinkSetNsFd(made, int(pod.File.Fd()))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("move into %s: %w", s.NetnsPath, err), x.removeStray(s.HostName))
		}
		l, err := slaveIn(ctx, by, pod, s.HostName)
		if err != nil || l == nil {
			return nil, errors.Join(err, fmt.Errorf("move into %s: %w", s.NetnsPath, datapath.ErrNoInterface))
		}
		if l.Attrs().Index == made.Attrs().Index {
			return l, nil
		}
		if err := pod.Handle.LinkDel(l); err != nil { // another interface in the container has this number
			return nil, fmt.Errorf("remove from %s: %w", s.NetnsPath, err)
		}
	}
	return nil, fmt.Errorf("network namespace %s: %d interface numbers in a row are in use there", s.NetnsPath, tries)
}

// removeStray removes a slave that a crash has left in the node's namespace before it was
// moved.
func (x *ipvlanSlaves) removeStray(hostName string) error {
	l, err := x.node.Link(hostName)
	if err != nil || l == nil {
		return err
	}
	if !x.node.Owner.MadeSlave(l) {
		return fmt.Errorf("%w; remove or rename it", ErrForeignInterface)
	}
	return x.node.Handle.LinkDel(l)
}

// prepareSlave does everything that is possible before the slave is up. A slave that is up
// keeps its programs until activate, because they may belong to another version, whose
// rows are still in force.
func (x *ipvlanSlaves) prepareSlave(ctx context.Context, pod *netspace.Namespace, l netlink.Link, s datapath.InterfaceSpec) error {
	a := l.Attrs()
	if a.Name != s.ContainerName {
		if err := pod.Handle.LinkSetName(l, s.ContainerName); err != nil {
			return fmt.Errorf("name %s: %w", s.ContainerName, err)
		}
	}
	master, err := x.master()
	if err != nil {
		return err
	}
	if mtu := min(linkMTU(s.MTU, l), master.Attrs().MTU); s.MTU != 0 && a.MTU != mtu {
		if err := pod.Handle.LinkSetMTU(l, mtu); err != nil {
			return fmt.Errorf("MTU %d: %w", mtu, err)
		}
	}
	if a.Flags&net.FlagUp == 0 {
		if err := pod.Do(func() error { return x.node.Objs.AttachSlave(a.Index) }); err != nil {
			return fmt.Errorf("attach programs: %w", err)
		}
	}
	for began := time.Now(); ; {
		err := prepareContainer(ctx, pod, s, false)
		if !errors.Is(err, unix.EADDRINUSE) || time.Since(began) > addressTimeout {
			return err
		}
		if !timing.Sleep(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

func (x *ipvlanSlaves) activate(ctx context.Context, s datapath.InterfaceSpec) error {
	if err := x.withSlave(ctx, s, func(pod *netspace.Namespace, l netlink.Link) error {
		return pod.Do(func() error { return x.node.Objs.AttachSlave(l.Attrs().Index) })
	}); err != nil {
		return fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	return activateInterface(ctx, nil, s)
}

// withSlave calls fn with an endpoint's slave and its namespace. The error is
// ErrNoNamespace or ErrNoInterface.
func (x *ipvlanSlaves) withSlave(ctx context.Context, s datapath.InterfaceSpec, fn func(*netspace.Namespace, netlink.Link) error) error {
	pod, err := netspace.Open(s.NetnsPath)
	if err != nil {
		return err
	}
	defer pod.Close()
	l, err := slaveIn(ctx, x.node.Owner, pod, s.HostName)
	if err != nil {
		return err
	}
	if l == nil {
		return datapath.ErrNoInterface
	}
	return fn(pod, l)
}

// remove also finds a slave if the path of its namespace has changed.
func (x *ipvlanSlaves) remove(ctx context.Context, hostName string) error {
	if netns := x.slaves.take(hostName); netns != "" {
		err := x.withSlave(ctx, datapath.InterfaceSpec{HostName: hostName, NetnsPath: netns}, (*netspace.Namespace).RemoveLink)
		if !errors.Is(err, datapath.ErrNoNamespace) && !errors.Is(err, datapath.ErrNoInterface) {
			return err
		}
	}
	return eachSlave(ctx, x.node.Owner, func(n *netspace.Namespace, l netlink.Link) error {
		if l.Attrs().Alias != hostName && l.Attrs().Name != hostName {
			return nil
		}
		return n.RemoveLink(l)
	})
}

// list returns the HostNames of all endpoints' slaves.
func (x *ipvlanSlaves) list(ctx context.Context) (names []string, err error) {
	err = eachSlave(ctx, x.node.Owner, func(_ *netspace.Namespace, l netlink.Link) error {
		if l.Attrs().Alias != "" {
			names = append(names, l.Attrs().Alias)
		}
		return nil
	})
	slices.Sort(names)
	return names, err
}

// eachSlave calls fn with all slaves that an agent has made. It looks in every namespace
// that is mounted or has a process.
func eachSlave(ctx context.Context, by kernel.Owner, fn func(*netspace.Namespace, netlink.Link) error) error {
	paths, err := filepath.Glob("/proc/[0-9]*/ns/net")
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	for _, m := range mounts {
		if m.FSType == "nsfs" {
			paths = append(paths, m.Mountpoint)
		}
	}
	seen := map[string]bool{}
	var errs []error
	for _, p := range paths {
		id, err := datapath.NetnsID(p) // after an error, its process has ended
		if err != nil || seen[id] {
			continue
		}
		seen[id] = true
		n, err := netspace.Open(p)
		if err != nil {
			continue // it has just disappeared, or is not a network namespace
		}
		links, err := n.Links(ctx)
		errs = append(errs, err)
		for _, l := range links {
			if by.MadeSlave(l) {
				errs = append(errs, fn(n, l))
			}
		}
		errs = append(errs, n.Close())
	}
	return errors.Join(errs...)
}

// suspects checks a fifth of the containers at each call.
func (x *ipvlanSlaves) suspects(ctx context.Context, all []datapath.Bound) (suspects []string, err error) {
	for i, b := range all {
		if !x.isDue(i) {
			continue
		}
		if wrong, err := x.slaveDrift(ctx, b, false); err != nil || len(wrong) > 0 { // the repair reports the error
			suspects = append(suspects, b.HostName)
		}
	}
	return suspects, ctx.Err()
}

func (x *ipvlanSlaves) repair(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error) {
	return x.slaveDrift(ctx, b, true)
}

// slaveDrift returns what is wrong with an endpoint's slave, and repairs it if repair is
// set. Drift can happen because a process with CAP_NET_ADMIN in the container can remove
// the programs.
func (x *ipvlanSlaves) slaveDrift(ctx context.Context, b datapath.Bound, repair bool) (out []datapath.Drift, err error) {
	object := "interface " + b.HostName
	err = x.withSlave(ctx, b.InterfaceSpec, func(pod *netspace.Namespace, l netlink.Link) error {
		if l.Attrs().Index != b.Ifindex {
			return datapath.ErrNoInterface
		}
		return pod.Do(func() error {
			there, err := x.node.Objs.SlaveAttached(b.Ifindex)
			if err != nil || there {
				return err
			}
			drift := datapath.Drift{Kind: datapath.DriftLink, Object: object, What: "had no programs, or wrong ones"}
			if repair {
				drift.Err = x.node.Objs.AttachSlave(b.Ifindex)
			}
			out = append(out, drift)
			return nil
		})
	})
	if errors.Is(err, datapath.ErrNoNamespace) || errors.Is(err, datapath.ErrNoInterface) {
		return goneInterface(b), nil
	}
	return out, err
}
