package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/mountinfo"
	"github.com/varve-net/varve/internal/timing"
)

// ipvlanSlaves is the mode in which containers get IPVLAN slaves of Config.Master, in layer
// 3 mode. Then the programs are in the containers' namespaces, on filters of the slaves. The
// agent recognizes its slaves by their group and by their alias, which is the HostName of
// the endpoint. master.go has what this mode needs on the node.
type ipvlanSlaves struct {
	d      *Dataplane
	slaves slaves
	// masterIndex is the interface number of Config.Master. It is 0 until attachMaster has
	// run. [Dataplane.pins] guards it.
	masterIndex int
}

var _ nodeMode = (*ipvlanSlaves)(nil)

func (*ipvlanSlaves) reattach(hostName string) (int, error) {
	return 0, fmt.Errorf("interface %s: %w: an IPVLAN slave has no host side", hostName, ErrNoInterface)
}

func (*ipvlanSlaves) checkAdoption() error {
	return fmt.Errorf("%w: this node connects containers by IPVLAN", ErrNotAdoptable)
}

// NodeSlave is the name of the node's own slave, through which it reaches its containers.
// It has the same prefix as the containers' interfaces, because the firewall rules check by
// this prefix who may use a container's address.
const NodeSlave = "vv-ipvlan"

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

// madeSlave reports whether this agent made the slave l.
func (o owner) madeSlave(l netlink.Link) bool {
	return l.Type() == "ipvlan" && l.Attrs().Group == o.group
}

// slaveIn finds an endpoint's slave in a namespace; nil if it is not there.
func (o owner) slaveIn(ctx context.Context, n *namespace, hostName string) (netlink.Link, error) {
	links, err := dump(ctx, n.handle.LinkList)
	if err != nil {
		return nil, fmt.Errorf("interfaces in %s: %w", n.path, err)
	}
	if i := slices.IndexFunc(links, func(l netlink.Link) bool { return o.madeSlave(l) && l.Attrs().Alias == hostName }); i >= 0 {
		return links[i], nil
	}
	return nil, nil
}

// master returns the interface whose slaves the containers get.
func (d *Dataplane) master() (netlink.Link, error) {
	l, err := d.node.link(d.config.Master)
	if err == nil && l == nil {
		err = fmt.Errorf("interface %s: %w: it is needed for the IPVLAN slaves of containers", d.config.Master, ErrNoInterface)
	}
	return l, err
}

// MasterMAC returns the MAC address that all slaves have.
func (d *Dataplane) MasterMAC() (mac [6]byte, err error) {
	l, err := d.master()
	if err == nil {
		copy(mac[:], l.Attrs().HardwareAddr)
	}
	return mac, err
}

// addressTimeout is how long a container waits for its address. The slave that had it
// before disappears only some time after its namespace.
const addressTimeout = 10 * time.Second

func (x *ipvlanSlaves) ensure(ctx context.Context, s InterfaceSpec) (int, error) {
	d := x.d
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
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.close()
	if err := checkContainer(ctx, d.node, pod, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	l, err := ownerOf(d.config).slaveIn(ctx, pod, s.HostName)
	if err != nil {
		return 0, err
	}
	there, err := pod.link(s.ContainerName)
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
// programs recognize endpoints by this number, whatever namespace they are in.
func (x *ipvlanSlaves) makeSlave(ctx context.Context, pod *namespace, s InterfaceSpec) (netlink.Link, error) {
	d := x.d
	const tries = 64
	by := ownerOf(d.config)
	master, err := d.master()
	if err != nil {
		return nil, err
	}
	for range tries {
		if err := x.removeStray(s.HostName); err != nil {
			return nil, err
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.ParentIndex, attrs.Group = s.HostName, master.Attrs().Index, by.group
		if err := d.node.handle.LinkAdd(&netlink.IPVlan{LinkAttrs: attrs, Mode: netlink.IPVLAN_MODE_L3}); err != nil {
			return nil, fmt.Errorf("create IPVLAN slave of %s: %w", d.config.Master, err)
		}
		made, err := d.node.link(s.HostName)
		if err == nil && made == nil {
			err = fmt.Errorf("%w: something removed it right after its creation", ErrNoInterface)
		}
		if err == nil {
			err = d.node.handle.LinkSetAlias(made, s.HostName)
		}
		if err == nil {
			err = d.node.handle.LinkSetNsFd(made, int(pod.file.Fd()))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("move into %s: %w", s.NetnsPath, err), x.removeStray(s.HostName))
		}
		l, err := by.slaveIn(ctx, pod, s.HostName)
		if err != nil || l == nil {
			return nil, errors.Join(err, fmt.Errorf("move into %s: %w", s.NetnsPath, ErrNoInterface))
		}
		if l.Attrs().Index == made.Attrs().Index {
			return l, nil
		}
		if err := pod.handle.LinkDel(l); err != nil { // another interface in the container has this number
			return nil, fmt.Errorf("remove from %s: %w", s.NetnsPath, err)
		}
	}
	return nil, fmt.Errorf("network namespace %s: %d interface numbers in a row are in use there", s.NetnsPath, tries)
}

// removeStray removes a slave that a crash has left in the node's namespace before it was
// moved.
func (x *ipvlanSlaves) removeStray(hostName string) error {
	d := x.d
	l, err := d.node.link(hostName)
	if err != nil || l == nil {
		return err
	}
	if !ownerOf(d.config).madeSlave(l) {
		return fmt.Errorf("%w; remove or rename it", ErrForeignInterface)
	}
	return d.node.handle.LinkDel(l)
}

// prepareSlave does everything that is possible before the slave is up. A slave that is up
// keeps its programs until activate, because they may belong to another version, whose
// rows are still in force.
func (x *ipvlanSlaves) prepareSlave(ctx context.Context, pod *namespace, l netlink.Link, s InterfaceSpec) error {
	d := x.d
	a := l.Attrs()
	if a.Name != s.ContainerName {
		if err := pod.handle.LinkSetName(l, s.ContainerName); err != nil {
			return fmt.Errorf("name %s: %w", s.ContainerName, err)
		}
	}
	master, err := d.master()
	if err != nil {
		return err
	}
	if mtu := min(s.MTU, master.Attrs().MTU); mtu != 0 && a.MTU != mtu {
		if err := pod.handle.LinkSetMTU(l, mtu); err != nil {
			return fmt.Errorf("MTU %d: %w", mtu, err)
		}
	}
	if a.Flags&net.FlagUp == 0 {
		if err := pod.do(func() error { return d.objs.AttachSlave(a.Index) }); err != nil {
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

func (x *ipvlanSlaves) activate(ctx context.Context, s InterfaceSpec) error {
	if err := x.withSlave(ctx, s, func(pod *namespace, l netlink.Link) error {
		return pod.do(func() error { return x.d.objs.AttachSlave(l.Attrs().Index) })
	}); err != nil {
		return fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	return activateInterface(ctx, nil, s)
}

// withSlave calls fn with an endpoint's slave and its namespace. The error is
// ErrNoNamespace or ErrNoInterface.
func (x *ipvlanSlaves) withSlave(ctx context.Context, s InterfaceSpec, fn func(*namespace, netlink.Link) error) error {
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return err
	}
	defer pod.close()
	l, err := ownerOf(x.d.config).slaveIn(ctx, pod, s.HostName)
	if err != nil {
		return err
	}
	if l == nil {
		return ErrNoInterface
	}
	return fn(pod, l)
}

// remove also finds a slave if the path of its namespace has changed.
func (x *ipvlanSlaves) remove(ctx context.Context, hostName string) error {
	remove := func(n *namespace, l netlink.Link) error {
		if err := n.handle.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("interface %s: remove: %w", hostName, err)
		}
		return nil
	}
	if netns := x.slaves.take(hostName); netns != "" {
		err := x.withSlave(ctx, InterfaceSpec{HostName: hostName, NetnsPath: netns}, remove)
		if !errors.Is(err, ErrNoNamespace) && !errors.Is(err, ErrNoInterface) {
			return err
		}
	}
	return eachSlave(ctx, ownerOf(x.d.config), func(n *namespace, l netlink.Link) error {
		if l.Attrs().Alias != hostName && l.Attrs().Name != hostName {
			return nil
		}
		return remove(n, l)
	})
}

// list returns the HostNames of all endpoints' slaves.
func (x *ipvlanSlaves) list(ctx context.Context) (names []string, err error) {
	err = eachSlave(ctx, ownerOf(x.d.config), func(_ *namespace, l netlink.Link) error {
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
func eachSlave(ctx context.Context, by owner, fn func(*namespace, netlink.Link) error) error {
	paths, err := filepath.Glob("/proc/[0-9]*/ns/net")
	if err != nil {
		return err
	}
	mounts, err := mountinfo.Read("self")
	if err != nil {
		return err
	}
	for _, m := range mounts {
		if m.Type == "nsfs" {
			paths = append(paths, m.Point)
		}
	}
	seen := map[string]bool{}
	var errs []error
	for _, p := range paths {
		id, err := NetnsID(p)
		if err != nil || seen[id] {
			continue
		}
		seen[id] = true
		n, err := openNamespace(p)
		if err != nil {
			continue // it has just disappeared, or is not a network namespace
		}
		links, err := dump(ctx, n.handle.LinkList)
		errs = append(errs, err)
		for _, l := range links {
			if by.madeSlave(l) {
				errs = append(errs, fn(n, l))
			}
		}
		errs = append(errs, n.close())
	}
	return errors.Join(errs...)
}

// suspects checks a fifth of the containers at each call.
func (x *ipvlanSlaves) suspects(ctx context.Context, all []Bound) (suspects []string, err error) {
	for i, b := range all {
		if !x.d.isDue(i) {
			continue
		}
		if wrong, err := x.slaveDrift(ctx, b, false); err != nil || len(wrong) > 0 {
			suspects = append(suspects, b.HostName)
		}
	}
	return suspects, ctx.Err()
}

func (x *ipvlanSlaves) repair(ctx context.Context, b Bound) ([]Drift, error) {
	return x.slaveDrift(ctx, b, true)
}

// slaveDrift returns what is wrong with an endpoint's slave, and repairs it if repair is
// set. Drift can happen because a process with CAP_NET_ADMIN in the container can remove
// the programs.
func (x *ipvlanSlaves) slaveDrift(ctx context.Context, b Bound, repair bool) (out []Drift, err error) {
	object := "interface " + b.HostName
	err = x.withSlave(ctx, b.InterfaceSpec, func(pod *namespace, l netlink.Link) error {
		if l.Attrs().Index != b.Ifindex {
			return ErrNoInterface
		}
		return pod.do(func() error {
			there, err := x.d.objs.SlaveAttached(b.Ifindex)
			if err != nil || there {
				return err
			}
			drift := Drift{Kind: DriftLink, Object: object, What: "had no programs, or wrong ones"}
			if repair {
				drift.Err = x.d.objs.AttachSlave(b.Ifindex)
			}
			out = append(out, drift)
			return nil
		})
	})
	if errors.Is(err, ErrNoNamespace) || errors.Is(err, ErrNoInterface) {
		return goneInterface(b), nil
	}
	return out, err
}
