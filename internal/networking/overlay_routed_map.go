//go:build linux

package networking

// This file tells the BPF programs on which node each adopted container is that another network routes. A node
// sends clients of services to these containers through the tunnel, which can say who the client is, and names its
// own ones to other nodes (ADR 61).
//
// The map is no table of package projections: released versions have signed the digests of states with such containers.

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
)

type rows = map[abi.IPCacheLPMKey]abi.Addr

// routedMap keeps the map `routed` up to date. It is not safe for concurrent use.
type routedMap struct {
	kernel dataplane.Map[abi.IPCacheLPMKey, abi.Addr]
	routed *index.Index[fsm.Endpoint]
	seen   fsm.View
	err    error
}

// newRoutedMap returns a Table that writes to a map.
func newRoutedMap(kernel dataplane.Map[abi.IPCacheLPMKey, abi.Addr]) *routedMap {
	return &routedMap{kernel: kernel, routed: index.Endpoints(func(e *fsm.Endpoint) bool { return e.Routed })}
}

// Err returns the result of the last call of [Table.Follow].
func (t *routedMap) Err() error { return t.err }

// Follow writes what has changed since the last call. After an error it compares the whole map.
func (t *routedMap) Follow(view fsm.View) error {
	t.err = t.update(view)
	t.seen = view
	return t.err
}

func (t *routedMap) update(view fsm.View) (err error) {
	have, want, routed := rows{}, rows{}, t.routed.In(view)
	changes, ok := view.ChangesSince(t.seen)
	if !ok || t.err != nil || slices.ContainsFunc(changes, func(c fsm.Change) bool { return t.movesTunnel(view, c) }) {
		have, err = t.kernel.Rows(context.Background())
		if err != nil {
			return err
		}
		for _, e := range routed {
			t.add(want, view, e)
		}
		return t.write(have, want)
	}
	for _, c := range changes {
		if c.Kind != fsm.ChangeEndpoint {
			continue
		}
		if e, ok := t.seen.Endpoint(c.Endpoint()); ok {
			t.add(have, t.seen, e)
		}
		if e, ok := view.Endpoint(c.Endpoint()); ok {
			t.add(want, view, e)
		}
	}
	return t.write(have, want)
}

// movesTunnel reports whether c changes the address of a node in the map.
func (t *routedMap) movesTunnel(view fsm.View, c fsm.Change) bool {
	return c.Kind == fsm.ChangeNode && tunnelEnd(view, c.Name()) != tunnelEnd(t.seen, c.Name())
}

// tunnelEnd returns an address at which a node receives packets of the tunnel; zero if it has none.
func tunnelEnd(view fsm.View, node string) netip.Addr {
	if n, ok := view.Node(node); ok && !n.Left && len(n.TunnelAddresses) > 0 {
		return n.TunnelAddresses[0]
	}
	return netip.Addr{}
}

// add adds the rows of an endpoint. Older nodes would masquerade the replies to a client that comes through the tunnel.
// A cluster enables corrections only when it has no such nodes, so there are no rows until then.
func (t *routedMap) add(to rows, view fsm.View, e *fsm.Endpoint) {
	if !e.Routed || !view.Corrected(fsm.CorrectionSelectedBackends) {
		return
	}
	end := tunnelEnd(view, e.Node)
	for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
		if a.IsValid() && end.IsValid() {
			to[abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}] = abi.AddrFrom(end)
		}
	}
}

// write replaces the rows have with the rows want.
func (t *routedMap) write(have, want rows) error {
	var keys []abi.IPCacheLPMKey
	var values []abi.Addr
	for k, v := range want {
		if have[k] != v {
			keys, values = append(keys, k), append(values, v)
		}
		delete(have, k)
	}
	if _, err := t.kernel.Put(keys, values); err != nil {
		return err
	}
	return t.kernel.Delete(slices.Collect(maps.Keys(have)))
}
