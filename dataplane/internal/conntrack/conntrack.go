// Package conntrack reads, expires, imports and ends the connections that the programs track and translate.
package conntrack

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/internal/model/datapath"
)

// Table has the connections of a node: the maps of conntrack and NAT. It is safe for concurrent use.
type Table struct {
	node     *kernel.Node
	settings abi.Config // for the lifetimes
	report   func(datapath.Event)
}

// New returns the connections of a node. report gets an event for each connection that the table imports.
func New(node *kernel.Node, settings abi.Config, report func(datapath.Event)) *Table {
	return &Table{node: node, settings: settings, report: report}
}

// Flows is EachFlow, and adds the addresses of clients that another node has forwarded.
func (t *Table) Flows(ctx context.Context, fn func(datapath.Flow) error) error {
	return EachFlow(ctx, t.node.Objs, func(f datapath.Flow) (err error) {
		if f.Hidden && f.SrcIdentity == senderClient {
			if f.Client, err = t.clientOf(&f); err != nil {
				return err
			}
		}
		return fn(f)
	})
}

// senderClient is the SrcIdentity of a client outside that another node has forwarded: SENDER_CLIENT in sender.h.
const senderClient = 14

// clientOf returns the address that the client of a forwarded flow had at the first node. It is not valid if that is
// unknown.
func (t *Table) clientOf(f *datapath.Flow) (netip.Addr, error) {
	key := abi.OriginKey{Src: abi.AddrFrom(f.Src.Addr()), Dst: abi.AddrFrom(f.Dst.Addr()), Protocol: f.Protocol}
	binary.BigEndian.PutUint16(key.SrcPortBE[:], f.Src.Port())
	binary.BigEndian.PutUint16(key.DstPortBE[:], f.Dst.Port())
	var v abi.OriginValue
	if err := t.node.Objs.Origins.Lookup(&key, &v); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return netip.Addr{}, fmt.Errorf("map origins: %w", err)
	}
	if v.Addr.IsZero() {
		return netip.Addr{}, nil
	}
	return v.Addr.Addr(), nil
}

// EachFlow calls fn for each conntrack entry, also for expired ones, IPv4 first.
func EachFlow(ctx context.Context, o *bpf.Objects, fn func(datapath.Flow) error) error {
	now, err := BootSeconds()
	if err != nil {
		return err
	}
	for name, m := range map[string]*ebpf.Map{"ct4": o.CT4, "ct4_overflow": o.CT4Overflow} {
		err := bpfmap.EachBatch(ctx, m, func(keys []abi.CT4Key, values []abi.CTValue) error {
			for i, k := range keys {
				a := [2]netip.Addr{netip.AddrFrom4(k.Addr[0]), netip.AddrFrom4(k.Addr[1])}
				if err := fn(flow(a, k.PortBE, k.Protocol, values[i], now)); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("map %s: %w", name, err)
		}
	}
	for name, m := range map[string]*ebpf.Map{"ct6": o.CT6, "ct6_overflow": o.CT6Overflow} {
		err := bpfmap.EachBatch(ctx, m, func(keys []abi.CT6Key, values []abi.CTValue) error {
			for i, k := range keys {
				a := [2]netip.Addr{netip.AddrFrom16(k.Addr[0]), netip.AddrFrom16(k.Addr[1])}
				if err := fn(flow(a, k.PortBE, k.Protocol, values[i], now)); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("map %s: %w", name, err)
		}
	}
	return nil
}

func flow(addrs [2]netip.Addr, portsBE [2][2]byte, protocol uint8, v abi.CTValue, now uint32) datapath.Flow {
	src := v.Flags & abi.CTOrigin
	dst := 1 - src
	end := func(i uint32) netip.AddrPort {
		return netip.AddrPortFrom(addrs[i], binary.BigEndian.Uint16(portsBE[i][:]))
	}
	return datapath.Flow{
		Src: end(src), Dst: end(dst), Protocol: protocol, SrcIdentity: v.SrcIdentity,
		Denied: v.Flags&abi.CTDenied != 0, SeenReply: v.Flags&abi.CTSeenReply != 0,
		Proxy: v.Flags&abi.CTProxy != 0, Overflow: v.Flags&abi.CTOverflow != 0,
		SrcTCP: v.Side[src].TCP, DstTCP: v.Side[dst].TCP,
		SrcIfindex: int(v.Side[src].Ifindex), DstIfindex: int(v.Side[dst].Ifindex),
		ExpiresIn: time.Duration(int64(v.ExpiresSeconds)-int64(now)) * time.Second,
		Row:       v.Row, Generation: v.Generation,
		Hidden: v.Flags&abi.CTHidden != 0,
	}
}

// CollectGrace is how long an expired entry stays. A program that has just found it may
// still extend it.
const CollectGrace = 2

// CollectFlows removes expired entries and returns their number. Packets may flow meanwhile.
func (t *Table) CollectFlows(ctx context.Context) (int, error) {
	now, err := BootSeconds()
	if err != nil {
		return 0, err
	}
	n4, err4 := collect[abi.CT4Key](ctx, t.node.Objs, 0, t.node.Objs.CT4, t.node.Objs.CT4Overflow, now)
	n6, err6 := collect[abi.CT6Key](ctx, t.node.Objs, 1, t.node.Objs.CT6, t.node.Objs.CT6Overflow, now)
	if err4 != nil {
		err4 = fmt.Errorf("map ct4: %w", err4)
	}
	if err6 != nil {
		err6 = fmt.Errorf("map ct6: %w", err6)
	}
	return n4 + n6, errors.Join(err4, err6, t.node.Objs.ForgetHolders())
}

// collect does the work of CollectFlows for one family: 0 is IPv4, 1 is IPv6.
func collect[K comparable](ctx context.Context, o *bpf.Objects, family int, m, overflow *ebpf.Map, now uint32) (removed int, err error) {
	count := o.Recount(family)
	removed, err = removeExpired(ctx, m, now, flowExpiry, func(_ *K, v *abi.CTValue) error {
		count.Add(v)
		return nil
	})
	if err != nil {
		return removed, err
	}
	count.End()
	overflowed, left := o.Overflowed(family), 0
	more, err := removeExpired(ctx, overflow, now, flowExpiry, func(k *K, v *abi.CTValue) error {
		if !o.TryReserveFlow(v.Holder(), family) {
			left++
			return nil
		}
		// A concurrent change of the entry by a packet may be lost, but not a verdict: a
		// new verdict comes with a new generation, and the copy has the old one.
		home := *v
		home.Flags &^= abi.CTOverflow
		if err := m.Update(k, &home, ebpf.UpdateNoExist); err != nil && !errors.Is(err, ebpf.ErrKeyExist) {
			return err
		}
		return overflow.Delete(k)
	})
	if err == nil && left == 0 {
		o.MarkDrained(family, overflowed)
	}
	return removed + more, err
}

func flowExpiry(v *abi.CTValue) uint32 { return v.ExpiresSeconds }

// removeExpired removes the expired entries of a map, and calls keep for the others.
func removeExpired[K comparable, V any](ctx context.Context, m *ebpf.Map, now uint32, expiry func(*V) uint32, keep func(*K, *V) error) (removed int, err error) {
	expired := func(v *V) bool { return int64(expiry(v))+CollectGrace < int64(now) }
	err = bpfmap.EachBatch(ctx, m, func(keys []K, values []V) error {
		for i := range keys {
			k, v := &keys[i], &values[i]
			var err error
			if expired(v) {
				err = m.Lookup(k, v)
			}
			if err == nil && !expired(v) {
				err = keep(k, v)
			} else if err == nil {
				if err = m.Delete(k); err == nil {
					removed++
				}
			}
			if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
				return err
			}
		}
		return nil
	})
	return removed, err
}

// BootSeconds returns the current time on the clock of ExpiresSeconds.
func BootSeconds() (uint32, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("boot clock: %w", err)
	}
	return uint32(ts.Sec), nil
}
