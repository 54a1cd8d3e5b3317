package bpf

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/cilium/ebpf"
)

// Interface checks both hooks of an interface and repairs them.
//
// Deprecated: Use [Guard.RepairInterface].
func (g *Guard) Interface(ifindex int) ([]Finding, error) { return g.RepairInterface(ifindex) }

// MapPins checks that every map is pinned, and repairs the pins.
//
// Deprecated: Use [Guard.RepairMapPins].
func (g *Guard) MapPins() []Finding { return g.RepairMapPins() }

// Release closes the links of removed interfaces.
//
// Deprecated: Use [Guard.CloseStaleLinks].
func (g *Guard) Release() error { return g.CloseStaleLinks() }

// Sound reports whether an interface needs no repair.
//
// Deprecated: Use [Guard.IsIntact].
func (g *Guard) Sound(ifindex int) (bool, error) { return g.IsIntact(ifindex) }

// Migrating returns false.
//
// Deprecated: All releases have the same layout, and Attach replaces their programs.
func (*Objects) Migrating() bool { return false }

// Migrate does nothing.
//
// Deprecated: All releases have the same layout, and Attach replaces their programs.
func (*Objects) Migrate(context.Context) (taken []int, err error) { return nil, nil }

// MarkDrained says that the overflow map was empty after Overflowed had returned this number.
//
// Deprecated: The overflow maps are always empty.
func (o *Objects) MarkDrained(family int, overflowed uint32) {
	atomic.StoreUint32(&o.shares.value.Drained[family], overflowed)
}

// makeEmptyOverflow sets the fields CT4Overflow and CT6Overflow, which no program uses.
func (o *Objects) makeEmptyOverflow() (err error) {
	for field, like := range map[**ebpf.Map]*ebpf.Map{&o.CT4Overflow: o.CT4, &o.CT6Overflow: o.CT6} {
		*field, err = ebpf.NewMap(&ebpf.MapSpec{
			Type:       ebpf.Hash,
			KeySize:    like.KeySize(),
			ValueSize:  like.ValueSize(),
			MaxEntries: 1,
			Flags:      like.Flags(),
		})
		if err != nil {
			return fmt.Errorf("empty map: %w", err)
		}
	}
	return nil
}
