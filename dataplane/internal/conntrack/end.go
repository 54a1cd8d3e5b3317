package conntrack

import (
	"errors"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
)

// End removes all that the node remembers about the traffic of some addresses: the connections of the proxies,
// flows, translations and affinity, and the connections that the kernel tracks. The last ones stay for an adopted
// container: they belong to another network, and may be those of a running container that is only adopted now.
// last has the ipcache flags of the last endpoint of each address.
func (t *Table) End(last map[abi.Addr]uint32) error {
	addrs, plain, translated := map[abi.Addr]bool{}, map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for a, flags := range last {
		addrs[a], plain[a.Addr()] = true, true
		if flags&abi.IPCacheAdopted == 0 {
			translated[a.Addr()] = true
		}
	}
	ct4 := func(k *abi.CT4Key, r *record.Record) bool { return involves(record.Key4(k), r, addrs) }
	ct6 := func(k *abi.CT6Key, r *record.Record) bool { return involves(record.Key6(k), r, addrs) }
	// This comes first, because the last packets of the proxies make flows. It must not keep containers from starting:
	// some kernels cannot list sockets, and the programs judge each packet of a proxy.
	if err := t.node.Do(func() error { return closeProxied(plain) }); err != nil {
		t.node.Log.Warn("the proxies may still have connections of deleted endpoints", "error", err)
	}
	all := t.node.Objs.Maps()
	return errors.Join(
		bpfmap.DeleteWhere(all, "affinity", func(k *abi.AffinityKey, v *abi.AffinityValue) bool { return addrs[k.Client] || addrs[v.Addr] }),
		bpfmap.DeleteWhere(all, "origins", func(k *abi.OriginKey, v *abi.OriginValue) bool {
			return addrs[k.Src] || addrs[k.Dst] || addrs[v.Addr]
		}),
		t.node.Do(func() error { return DeleteFromNetfilter(translated) }),
		bpfmap.DeleteWhere(all, "ct4", ct4), bpfmap.DeleteWhere(all, "ct6", ct6), // their links lead nowhere until they are collected
	)
}

// involves reports whether a record has one of some addresses.
func involves(k record.Key, r *record.Record, addrs map[abi.Addr]bool) bool {
	if addrs[k.Addr[0]] || addrs[k.Addr[1]] {
		return true
	}
	return r.Has(record.Requested|record.Forwarded) && (addrs[r.Service] || addrs[r.Backend])
}

// closeProxied resets the connections that a proxy has for some addresses. The proxy would otherwise go on with the
// requests of the last endpoint and its clients.
func closeProxied(addrs map[netip.Addr]bool) error {
	sockets, err := sockdiag.Proxied(addrs)
	for _, s := range sockets {
		err = errors.Join(err, s.Destroy())
	}
	return err
}
