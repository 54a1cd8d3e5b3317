// Package conntrack reads, expires, imports and ends the connections that the programs track and translate.
package conntrack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/kernel"
)

// Table has the connections of a node: the maps of conntrack and NAT. It is safe for concurrent use.
type Table struct {
	node     *kernel.Node
	settings abi.Config // for the lifetimes
	report   func(datapath.Event)

	collecting sync.Mutex // two counts at the same time would correct twice
	resized    resized
	forwarders forwarders
}

// New returns the connections of a node. report gets an event for each connection that the table imports.
func New(node *kernel.Node, settings abi.Config, report func(datapath.Event)) *Table {
	return &Table{node: node, settings: settings, report: report}
}

// Flows is EachFlow for the node.
func (t *Table) Flows(ctx context.Context, fn func(datapath.Flow) error) error {
	return EachFlow(ctx, t.node.Objs, fn)
}

// EachFlow calls fn for each record with a verdict, also for expired ones, IPv4 first.
func EachFlow(ctx context.Context, o *bpf.Objects, fn func(datapath.Flow) error) error {
	now, err := BootSeconds()
	if err != nil {
		return err
	}
	return eachRecord(ctx, []*ebpf.Map{o.CT4, o.CT6}, func(k record.Key, r *record.Record) error {
		if r.Has(record.Unjudged) {
			return nil
		}
		return fn(flow(k, r, now))
	})
}

// eachRecord calls fn for the rows of maps of conntrack, of either family. fn must not keep the record.
func eachRecord(ctx context.Context, maps []*ebpf.Map, fn func(record.Key, *record.Record) error) error {
	for _, m := range maps {
		var err error
		switch {
		case bpfmap.CountedEmpty(m) && hasNoRows(m):
		case m.KeySize() == uint32(unsafe.Sizeof(abi.CT4Key{})):
			err = eachOfFamily(ctx, m, record.Key4, fn)
		default:
			err = eachOfFamily(ctx, m, record.Key6, fn)
		}
		if err != nil {
			return fmt.Errorf("conntrack: %w", err)
		}
	}
	return nil
}

func eachOfFamily[K any](ctx context.Context, m *ebpf.Map, key func(*K) record.Key, fn func(record.Key, *record.Record) error) error {
	return eachRow(ctx, m, func(k *K, r *record.Record) error { return fn(key(k), r) })
}

func eachRow[K, V any](ctx context.Context, m *ebpf.Map, fn func(*K, *V) error) error {
	return bpfmap.EachBatch(ctx, m, func(keys []K, values []V) error {
		for i := range keys {
			if err := fn(&keys[i], &values[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// hasNoRows reports whether a hash map is empty. After an error it returns false.
func hasNoRows(m *ebpf.Map) bool {
	key, err := m.NextKeyBytes(nil)
	return key == nil && err == nil
}

// records returns the maps of conntrack, by family.
func (t *Table) records() []*ebpf.Map { return []*ebpf.Map{t.node.Objs.CT4, t.node.Objs.CT6} }

func (t *Table) links() *ebpf.Map { return t.node.Objs.Maps()["nat"] }

// find reads a record.
func (t *Table) find(k record.Key, r *record.Record) (found bool, err error) {
	err = t.records()[k.Family()].Lookup(k.Bytes(), r)
	return err == nil, unlessMissing(err)
}

func unlessMissing(err error) error {
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil
	}
	return err
}

func flow(k record.Key, r *record.Record, now uint32) datapath.Flow {
	src := r.Opener()
	dst := 1 - src
	f := datapath.Flow{
		Src: k.End(src), Dst: k.End(dst), Protocol: k.Protocol, SrcIdentity: r.SrcIdentity,
		Denied: r.Has(abi.CTDenied), SeenReply: r.Has(abi.CTSeenReply), Refused: r.Has(record.Refused),
		Proxy: r.Has(abi.CTProxy), Overflow: r.Has(abi.CTOverflow),
		SrcTCP: r.Side[src].TCP, DstTCP: r.Side[dst].TCP,
		SrcIfindex: int(r.Side[src].Ifindex), DstIfindex: int(r.Side[dst].Ifindex),
		ExpiresIn: expiresIn(r, now),
		Row:       r.Row, Generation: r.Generation,
		Hidden: r.Has(abi.CTHidden),
	}
	if f.Hidden && r.Has(record.Forwarded) {
		f.Client = r.Service.Addr()
	}
	return f
}

func expiresIn(r *record.Record, now uint32) time.Duration {
	return time.Duration(int64(r.ExpiresSeconds)-int64(now)) * time.Second
}

// BootSeconds returns the current time on the clock of ExpiresSeconds.
func BootSeconds() (uint32, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("boot clock: %w", err)
	}
	return uint32(ts.Sec), nil
}
