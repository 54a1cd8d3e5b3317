package dns

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/journal"
)

// restore fills the memory from the journal and its backlog, and from a file of older versions.
func (k *keeper) restore(seed []*eventpb.DnsObserved) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	r, now := k.rules.Load(), k.clock()
	for _, o := range seed {
		k.memory.observe(k.memory.endpoint(keyOf(o), r), 0, o, now)
	}
	apply := func(rec journal.Record) error {
		e, err := decode(rec)
		if err != nil {
			return err
		}
		if o := e.GetDnsObserved(); o != nil {
			k.memory.observe(k.memory.endpoint(keyOf(o), r), rec.Seq, o, now)
		} else if c := e.GetDnsCollected(); c != nil {
			key := keyOf(c)
			if e := k.memory.endpoints[key]; e != nil {
				k.memory.forget(e, c.GetName(), addrsOf(c.GetAddresses()))
			}
		}
		return nil
	}
	err := k.journal.Replay(apply)
	first, left := k.backlog.Waiting()
	for i := 0; i < len(left) && err == nil; i++ {
		err = apply(journal.Record{Seq: first + uint64(i), Data: left[i]})
	}
	k.updateGauges()
	return err
}

// markOpen sets the flag open of every open address. It records no changes, because the agent's first
// call gets all open addresses.
func (k *keeper) markOpen() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock().monotonicNS
	for _, e := range k.memory.endpoints {
		for _, n := range e.names {
			for _, x := range n.addresses {
				x.open = k.isOpen(n, x, now)
			}
		}
	}
}

// leastExpiry returns the earliest expiry of some classes in a row of the map, or 0 if the row has none of
// them. A class is open as long as any of its names, so the earliest expiry is that of the name.
func leastExpiry(v abi.FQDNValue, classes []uint64) (least uint32) {
	for _, class := range classes {
		if i := slices.Index(v.Class[:], class); i >= 0 && (least == 0 || v.ExpiresSeconds[i] < least) {
			least = v.ExpiresSeconds[i]
		}
	}
	return least
}

func decode(rec journal.Record) (*eventpb.Event, error) {
	e := new(eventpb.Event)
	if err := e.UnmarshalVT(rec.Data); err != nil {
		return nil, fmt.Errorf("journal: record %d: %w", rec.Seq, err)
	}
	return e, nil
}

func keyOf(e interface {
	GetRef() *eventpb.EndpointRef
	GetIncarnation() uint64
}) endpointKey {
	return endpointKey{e.GetRef().GetNamespace(), e.GetRef().GetName(), e.GetIncarnation()}
}

func addrsOf(raw [][]byte) (out []netip.Addr) {
	for _, b := range raw {
		if a, ok := netip.AddrFromSlice(b); ok {
			out = append(out, a)
		}
	}
	return out
}

// adoptExpiries takes the expiries from the kernel's map, which an earlier process has written. They may be later
// than in the journal, if it had not written them yet, or earlier, if the wall clock was set back.
func (k *keeper) adoptExpiries(rows map[abi.FQDNKey]abi.FQDNValue) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.rules.Load()
	for key, v := range rows {
		x := r.endpoints[key.Endpoint]
		if x == nil {
			continue
		}
		e := k.memory.endpoints[x.key()]
		if e == nil {
			continue
		}
		for _, n := range e.namesByAddr[key.Addr.Addr()] {
			least := leastExpiry(v, n.classes)
			if f := n.addresses.get(key.Addr.Addr()); least != 0 && least != f.mapExpiry {
				f.extend(int64(least) * int64(time.Second))
			}
		}
	}
}

// load puts new rules in force. It first adds the new rows to the map, and then removes rows that are no
// longer needed.
func (k *keeper) load(raw *link.Rules) error {
	before := k.rules.Load()
	r, err := compile(raw, before)
	if err != nil {
		return err
	}
	k.mu.Lock()
	for key, e := range k.memory.endpoints {
		e.rules = r.byKey[key]
		for _, n := range e.names {
			n.classes = e.classes(n.name)
		}
		k.memory.removeIfEmpty(e)
	}
	k.rules.Store(r)
	k.mu.Unlock()
	_, err = k.repair(context.Background())
	return err
}
