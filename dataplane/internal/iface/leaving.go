package iface

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// answerTimeout is how long the removal of a container waits for DNS answers to reach the proxy.
	answerTimeout = time.Second
	// requestTimeout is how long the removal of a container waits for its proxied connections to end.
	requestTimeout = 10 * time.Second
)

// drainProxied prepares adopted containers for the removal of their programs. New
// connections do not go to a proxy any more, and those in a proxy get time to end. Without
// the programs, they would break. put writes an endpoint's row. Without interfaces, it
// handles all adopted containers.
func drainProxied(
	ctx context.Context, node *netspace.Namespace, objs *bpf.Objects, put func(abi.EndpointKey, abi.EndpointValue) error, interfaces ...int,
) error {
	if len(interfaces) == 0 {
		var key abi.EndpointKey
		var value abi.EndpointValue
		all := objs.Endpoints.Iterate()
		for all.Next(&key, &value) {
			interfaces = append(interfaces, int(key.Ifindex))
		}
		if err := all.Err(); err != nil {
			return fmt.Errorf("map endpoints: %w", err)
		}
	}
	leaving, asked := map[netip.Addr]bool{}, false
	for _, ifindex := range interfaces {
		key, e := abi.EndpointKey{Ifindex: uint32(ifindex)}, abi.EndpointValue{}
		err := objs.Endpoints.Lookup(&key, &e)
		if errors.Is(err, ebpf.ErrKeyNotExist) || (err == nil && e.Flags&abi.EndpointAdopted == 0) {
			continue
		}
		asked = asked || e.Egress.Flags&abi.PolicyAsks != 0
		// With these flags, the programs still deliver answers to the waiting proxy.
		const proxied = abi.PolicyAsks | abi.PolicyRequests
		e.Flags |= abi.EndpointLeaves
		e.Egress, e.Ingress = abi.PolicyRef{Flags: e.Egress.Flags & proxied}, abi.PolicyRef{Flags: e.Ingress.Flags & proxied}
		if err == nil {
			err = put(key, e)
		}
		if err != nil {
			return fmt.Errorf("map endpoints: interface %d: %w", ifindex, err)
		}
		for _, a := range []netip.Addr{netip.AddrFrom4(e.IPv4), netip.AddrFrom16(e.IPv6)} {
			if !a.IsUnspecified() {
				leaving[a] = true
				objs.BumpGenerations(abi.AddrFrom(a))
			}
		}
	}
	var open map[uint64]bool // cookies of the proxied sockets at the start; later ones may be a proxy's requests to a container
	for began := time.Now(); len(leaving) > 0; {
		now := map[uint64]bool{}
		if err := node.Do(func() error {
			sockets, err := sockdiag.Proxied(leaving)
			for _, s := range sockets {
				now[s.Cookie()] = true
			}
			return err
		}); err != nil {
			return err
		}
		if open == nil {
			open = now
		}
		maps.DeleteFunc(open, func(cookie uint64, _ bool) bool { return !now[cookie] })
		past := time.Since(began)
		drained := len(open) == 0 && (!asked || past >= answerTimeout)
		if drained || past >= requestTimeout {
			return nil
		}
		if !timing.Sleep(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// disownAddresses is the last step before adopted containers lose their programs, after [drainProxied]. It removes the
// interface from the ipcache rows of their addresses, and keeps the identity. Otherwise the programs of other
// containers would drop packets: as forged, because no program has seen them leave, or because the row of the
// interface is removed before that of the address. put writes a row. ifindex 0 means all containers that leave.
func disownAddresses(objs *bpf.Objects, put func(abi.IPCacheKey, abi.IPCacheValue) error, ifindex int) error {
	var key abi.EndpointKey
	var e abi.EndpointValue
	all := objs.Endpoints.Iterate()
	for all.Next(&key, &e) {
		if e.Flags&abi.EndpointLeaves == 0 || (ifindex != 0 && int(key.Ifindex) != ifindex) {
			continue
		}
		for _, a := range []netip.Addr{netip.AddrFrom4(e.IPv4), netip.AddrFrom16(e.IPv6)} {
			k, v := abi.IPCacheKey{Addr: abi.AddrFrom(a)}, abi.IPCacheValue{}
			err := objs.IPCache.Lookup(&k, &v)
			if err == nil && v.Ifindex == key.Ifindex {
				v.Ifindex = 0
				err = put(k, v)
			}
			if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
				return fmt.Errorf("map ipcache: address %s: %w", a, err)
			}
		}
	}
	if err := all.Err(); err != nil {
		return fmt.Errorf("map endpoints: %w", err)
	}
	return nil
}

// ReleaseAll prepares all adopted containers for the removal of their programs, while no agent runs.
func ReleaseAll(ctx context.Context, node *netspace.Namespace, objs *bpf.Objects) error {
	putEndpoint := func(k abi.EndpointKey, v abi.EndpointValue) error { return objs.Endpoints.Put(&k, &v) }
	putAddress := func(k abi.IPCacheKey, v abi.IPCacheValue) error { return objs.IPCache.Put(&k, &v) }
	return errors.Join(drainProxied(ctx, node, objs, putEndpoint), disownAddresses(objs, putAddress, 0))
}
