package conntrack

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/internal/model/datapath"
)

// CollectNAT removes expired rows, and returns how much room the others use. masqueraded are the containers' ranges.
func (t *Table) CollectNAT(ctx context.Context, masqueraded []netip.Prefix) (use datapath.NATUse, err error) {
	now, err := BootSeconds()
	if err != nil {
		return use, err
	}
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return use, fmt.Errorf("CPUs: %w", err)
	}
	all := t.node.Objs.Maps()
	rows, copies := all["nat"], all["nat_assured"]
	use.Assured = datapath.MapUse{Map: "nat_assured", Room: int(copies.MaxEntries())}
	use.Unassured = datapath.MapUse{Map: "nat", Room: int(datapath.LRURoom(rows.MaxEntries(), cpus))}
	if hasNoRows(rows) && (bpfmap.CountedEmpty(copies) || hasNoRows(copies)) {
		return use, nil
	}
	ports, err := t.newPortCounter(now, masqueraded)
	if err != nil {
		return use, err
	}
	seed, copied := maphash.MakeSeed(), map[uint64]bool{} // hashes need less memory than keys
	_, err = removeExpired(ctx, copies, now, func(v *datapath.NATCopy) uint32 { return v.Row.ExpiresSeconds },
		func(k *abi.NATKey, v *datapath.NATCopy) error {
			use.Assured.Used++
			if v.Row.ExpiresSeconds > now {
				copied[maphash.Comparable(seed, *k)] = true
				ports.add(k, &v.Row)
			}
			return nil
		})
	if err != nil {
		return use, fmt.Errorf("map nat_assured: %w", err)
	}
	_, err = removeExpired(ctx, rows, now, func(v *abi.NATValue) uint32 { return v.ExpiresSeconds },
		func(k *abi.NATKey, v *abi.NATValue) error {
			if v.ExpiresSeconds > now && !copied[maphash.Comparable(seed, *k)] {
				use.Unassured.Used++
				ports.add(k, v)
			}
			return nil
		})
	if err != nil {
		return use, fmt.Errorf("map nat: %w", err)
	}
	use.Forwarded, use.Masqueraded = ports.fullest()
	return use, nil
}

// hasNoRows reports whether a hash map is empty. After an error it returns false.
func hasNoRows(m *ebpf.Map) bool {
	key, err := m.NextKeyBytes(nil)
	return key == nil && err == nil
}

// NATRows returns the rows of nat and nat_assured, one for each key.
func (t *Table) NATRows(ctx context.Context) ([]datapath.NATRow, error) {
	now, err := BootSeconds()
	if err != nil {
		return nil, err
	}
	all, union := t.node.Objs.Maps(), map[abi.NATKey]datapath.NATRow{}
	errCopies := bpfmap.EachBatch(ctx, all["nat_assured"], func(keys []abi.NATKey, values []datapath.NATCopy) error {
		for i, k := range keys {
			r := natRow(k, values[i], now)
			r.Assured = r.ExpiresIn > 0
			union[k] = r
		}
		return nil
	})
	errRows := bpfmap.EachBatch(ctx, all["nat"], func(keys []abi.NATKey, values []abi.NATValue) error {
		for i, k := range keys {
			if !union[k].Assured {
				union[k] = natRow(k, datapath.NATCopy{Row: values[i]}, now)
			}
		}
		return nil
	})
	if err := errors.Join(errCopies, errRows); err != nil {
		return nil, fmt.Errorf("maps nat and nat_assured: %w", err)
	}
	out := make([]datapath.NATRow, 0, len(union))
	for _, r := range union {
		out = append(out, r)
	}
	return out, nil
}

func natRow(k abi.NATKey, v datapath.NATCopy, now uint32) datapath.NATRow {
	src, dst := natEnd(k.Src, k.SrcPortBE), natEnd(k.Dst, k.DstPortBE)
	r := datapath.NATRow{
		Hook: k.Hook, Protocol: k.Protocol, Src: src, Dst: dst, NewSrc: src, NewDst: dst,
		ExpiresIn: time.Duration(int64(v.Row.ExpiresSeconds)-int64(now)) * time.Second,
	}
	replaced, other := &r.NewDst, &r.NewSrc
	if replacesSource(&v.Row) {
		replaced, other = other, replaced
	}
	*replaced = natEnd(v.Row.Addr, v.Row.PortBE)
	if !v.Other.Addr.IsZero() {
		*other = natEnd(v.Other.Addr, v.Other.PortBE)
	}
	return r
}

// replacesSource reports whether a row has a new source. A row of direct server return (NAT_DIRECT) has the backend.
func replacesSource(v *abi.NATValue) bool { return v.Source == 1 }

func natEnd(a abi.Addr, portBE [2]byte) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr(), binary.BigEndian.Uint16(portBE[:]))
}
