package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/tracked"
	"github.com/varve-net/varve/internal/model/datapath"
)

// endFlows removes all that the node remembers about the traffic of some addresses: the connections of the proxies,
// flows, translations and affinity, and the connections that the kernel tracks. The last ones stay for an adopted
// container: they belong to another network, and may be those of a running container that is only adopted now.
func (d *Dataplane) endFlows(last lastOwners) error {
	addrs, plain, translated := addrSet{}, map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for a, flags := range last {
		addrs[a], plain[a.Addr()] = true, true
		if flags&abi.IPCacheAdopted == 0 {
			translated[a.Addr()] = true
		}
	}
	ct4 := func(k *abi.CT4Key, _ *abi.CTValue) bool {
		return plain[netip.AddrFrom4(k.Addr[0])] || plain[netip.AddrFrom4(k.Addr[1])]
	}
	ct6 := func(k *abi.CT6Key, _ *abi.CTValue) bool { return addrs[k.Addr[0]] || addrs[k.Addr[1]] }
	nat := func(k *abi.NATKey, v *abi.NATValue) bool { return addrs[k.Src] || addrs[k.Dst] || addrs[v.Addr] }
	// This comes first, because the last packets of the proxies make flows. It must not keep containers from starting:
	// some kernels cannot list sockets, and the programs judge each packet of a proxy.
	if err := d.node.do(func() error { return closeProxied(plain) }); err != nil {
		d.log.Warn("the proxies may still have connections of deleted endpoints", "error", err)
	}
	all := d.objs.Maps()
	return errors.Join(
		deleteRows(all, "nat_assured", func(k *abi.NATKey, v *datapath.NATCopy) bool { return nat(k, &v.Row) }), // first: it restores rows
		deleteRows(all, "nat", nat),
		deleteRows(all, "affinity", func(k *abi.AffinityKey, v *abi.AffinityValue) bool { return addrs[k.Client] || addrs[v.Addr] }),
		deleteRows(all, "origins", func(k *abi.OriginKey, v *abi.OriginValue) bool { return addrs[k.Src] || addrs[k.Dst] || addrs[v.Addr] }),
		d.node.do(func() error { return tracked.Delete(translated) }),
		deleteRows(all, "ct4", ct4), deleteRows(all, "ct4_overflow", ct4),
		deleteRows(all, "ct6", ct6), deleteRows(all, "ct6_overflow", ct6),
	)
}

// deleteRows deletes the rows that match from the map with a name.
func deleteRows[K comparable, V any](all map[string]*ebpf.Map, name string, match func(*K, *V) bool) error {
	var gone []K
	err := eachBatch(context.Background(), all[name], func(keys []K, values []V) error {
		for i := range keys {
			if match(&keys[i], &values[i]) {
				gone = append(gone, keys[i])
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("map %s: %w", name, err)
	}
	return NewKernelMap[K, struct{}](name, all[name]).Delete(gone)
}

// closeProxied resets the connections that [proxied] returns. The proxy would otherwise go on with the requests of
// the last endpoint and its clients.
func closeProxied(addrs map[netip.Addr]bool) error {
	return eachProxied(addrs, func(family uint8, id [diagIDBytes]byte) error {
		end := nl.NewNetlinkRequest(sockDestroy, unix.NLM_F_ACK)
		end.AddData(&diagRequest{family: family, protocol: unix.IPPROTO_TCP, states: connectedTCP, id: id})
		_, err := end.Execute(unix.NETLINK_INET_DIAG, 0)
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE) {
			return fmt.Errorf("close a connection of a proxy: %w", err)
		}
		return nil
	})
}
