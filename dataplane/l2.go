package dataplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/netdump"
)

// L2 is what the kernel needs to answer ARP and NDP for the rows of projections.L2AddressMap (ADR 87). All of it stays
// when the agent ends.
type L2 struct{ d *Dataplane }

// L2 returns the part of the kernel for L2 announcements.
func (d *Dataplane) L2() L2 { return L2{d} }

// L2Link is an interface that serves services, and that uses ARP.
type L2Link struct {
	Name  string
	Index uint32
	MAC   [6]byte
	// Up says that it has a carrier.
	Up bool
}

// Links returns the interfaces on which the node can answer. serving is false until there is a service.
func (k L2) Links() (links []L2Link, serving bool, err error) {
	k.d.node.Pins.Lock()
	attached := k.d.uplinks.EthernetLinks()
	serving, err = k.d.Serves()
	k.d.node.Pins.Unlock()
	if err != nil || !serving {
		return nil, false, err
	}
	for _, ifindex := range attached {
		l, err := k.d.node.Handle.LinkByIndex(ifindex)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		} else if err != nil {
			return nil, true, fmt.Errorf("interface %d: %w", ifindex, err)
		}
		const up = unix.IFF_UP | unix.IFF_LOWER_UP | unix.IFF_RUNNING
		if at := l.Attrs(); len(at.HardwareAddr) == 6 && at.RawFlags&unix.IFF_NOARP == 0 {
			links = append(links, L2Link{at.Name, uint32(ifindex), [6]byte(at.HardwareAddr), at.RawFlags&up == up})
		}
	}
	return links, true, nil
}

// L2Spec has the rows of the maps that depend on the host. The zero value switches all answers off.
type L2Spec struct {
	Config  abi.L2Config
	Links   map[abi.L2LinkKey]abi.L2Link
	Secrets map[uint64]abi.L2Secret
}

func l2Map[K, V comparable](k L2, name string) *KernelMap[K, V] {
	return NewKernelMap[K, V](name, k.d.objs.Maps()[name])
}

// Config returns what this agent or an earlier one has set.
func (k L2) Config() (c abi.L2Config, err error) {
	if err := k.d.objs.Maps()["l2_config"].Lookup(uint32(0), &c); err != nil {
		return c, fmt.Errorf("map l2_config: %w", err)
	}
	return c, nil
}

// Set makes the maps equal to s, and returns what was different.
func (k L2) Set(s L2Spec) (changed []datapath.Drift, err error) {
	wrote, err := bpfmap.Sync("l2_secrets", k.d.objs.Maps()["l2_secrets"], s.Secrets)
	if wrote {
		changed = append(changed, otherRows("l2_secrets", err))
	}
	more, failed := k.Update(s, nil)
	return append(changed, more...), errors.Join(err, failed)
}

func otherRows(name string, failed error) datapath.Drift {
	return datapath.Drift{Kind: datapath.DriftRow, Object: name, What: "had other rows than the agent wrote", Err: failed}
}

// Update is [L2.Set] for a kernel in which only the secrets with some numbers differ. It does not return those.
func (k L2) Update(s L2Spec, secrets []uint64) (changed []datapath.Drift, err error) {
	note := func(name string, wrote bool, failed error) {
		if err = errors.Join(err, failed); wrote {
			changed = append(changed, otherRows(name, failed))
		}
	}
	var gone, keys []uint64
	var values []abi.L2Secret
	for _, number := range secrets {
		if secret, ok := s.Secrets[number]; ok {
			keys, values = append(keys, number), append(values, secret)
		} else {
			gone = append(gone, number)
		}
	}
	m := l2Map[uint64, abi.L2Secret](k, "l2_secrets")
	err = m.Delete(gone)
	_, failed := m.Put(keys, values)
	note("l2_secrets", false, failed)
	wrote, failed := bpfmap.Sync("l2_links", k.d.objs.Maps()["l2_links"], s.Links)
	note("l2_links", wrote, failed)
	had, failed := k.Config()
	wrote = failed == nil && had != s.Config
	if wrote {
		failed = k.d.objs.Maps()["l2_config"].Put(uint32(0), &s.Config)
		if failed != nil {
			failed = fmt.Errorf("map l2_config: %w", failed)
		}
	}
	note("l2_config", wrote, failed)
	return changed, err
}

// Silenced has, for each address that another node has claimed, the revision at which it moved. The programs add rows.
func (k L2) Silenced() Map[abi.Addr, uint64] { return l2Map[abi.Addr, uint64](k, "l2_silenced") }

// Previous has the nodes that still get the packets of their connections to an address.
func (k L2) Previous() Map[abi.Addr, abi.L2Previous] {
	return l2Map[abi.Addr, abi.L2Previous](k, "l2_previous")
}

// groupHolders is the range of the proxy neighbour entries that keep an interface in solicited-node multicast groups.
// The kernel joins the group of each such entry, which depends only on the last 24 bits. Unlike a socket's membership,
// an entry outlives the agent, and net.core.optmem_max does not limit it. The range is in the discard prefix of RFC 6666,
// so the kernel never answers for a service's address, even with proxy_ndp.
var groupHolders = netip.MustParsePrefix("100::7661:7276:6500:0/104")

// groupHolder is one such entry.
type groupHolder struct {
	ifindex int
	addr    netip.Addr
}

func (h groupHolder) entry() *netlink.Neigh {
	return &netlink.Neigh{LinkIndex: h.ifindex, Family: netlink.FAMILY_V6, Flags: netlink.NTF_PROXY, IP: h.addr.AsSlice()}
}

func (h groupHolder) remove(node *netspace.Namespace) error {
	if err := node.Handle.NeighDel(h.entry()); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("proxy neighbour %s of interface %d: %w", h.addr, h.ifindex, err)
	}
	return nil
}

func findGroupHolders(ctx context.Context, node *netspace.Namespace) (map[groupHolder]bool, error) {
	all, err := netdump.Whole(ctx, func() ([]netlink.Neigh, error) { return node.Handle.NeighProxyList(0, netlink.FAMILY_V6) })
	if err != nil {
		return nil, fmt.Errorf("proxy neighbours: %w", err)
	}
	found := map[groupHolder]bool{}
	for _, n := range all {
		if a := netspace.AddrOf(n.IP); groupHolders.Contains(a) {
			found[groupHolder{n.LinkIndex, a}] = true
		}
	}
	return found, nil
}

// Listen makes interfaces members of the solicited-node multicast groups of exactly these IPv6 addresses, so that
// network cards and switches pass the questions for them. It returns the interfaces that lacked a group.
func (k L2) Listen(ctx context.Context, want map[L2Link][]netip.Addr) (joined []datapath.Drift, err error) {
	had, err := findGroupHolders(ctx, k.d.node.Namespace)
	if err != nil {
		return nil, err
	}
	unused := maps.Clone(had)
	for link, addrs := range want {
		var failed error
		missing := 0
		for _, a := range addrs {
			holder := groupHolders.Addr().As16()
			copy(holder[13:], a.AsSlice()[13:])
			h := groupHolder{int(link.Index), netip.AddrFrom16(holder)}
			if delete(unused, h); !had[h] && failed == nil {
				had[h], missing, failed = true, missing+1, k.d.node.Handle.NeighSet(h.entry())
			}
		}
		if failed != nil {
			failed = fmt.Errorf("interface %s cannot join multicast groups of IPv6: %w", link.Name, failed)
		}
		if err = errors.Join(err, failed); missing > 0 {
			joined = append(joined, datapath.Drift{
				Kind:   datapath.DriftNeighbour,
				Object: "interface " + link.Name,
				What:   "had left the multicast groups of announced addresses",
				Err:    failed,
			})
		}
	}
	for h := range unused {
		err = errors.Join(err, h.remove(k.d.node.Namespace))
	}
	return joined, err
}

func leftGroups(ctx context.Context, node *netspace.Namespace) ([]Leftover, error) {
	holders, err := findGroupHolders(ctx, node)
	if len(holders) == 0 {
		return nil, err
	}
	return []Leftover{{Kind: "neighbours", Name: "proxy entries in " + groupHolders.String(), What: "remove", Remove: func() (err error) {
		for h := range holders {
			err = errors.Join(err, h.remove(node))
		}
		return err
	}}}, nil
}
