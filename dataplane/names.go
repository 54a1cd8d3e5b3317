package dataplane

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
)

// Names reads the map `fqdn`, sorted by endpoint and address.
func (d *Dataplane) Names(ctx context.Context) ([]datapath.NameRow, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return nil, err
	}
	now := time.Now()
	by := map[abi.FQDNKey]datapath.NameRow{} // a row that is read twice counts once
	err := EachName(ctx, d.objs.FQDN, func(keys []abi.FQDNKey, values []abi.FQDNValue) error {
		for i, k := range keys {
			row := datapath.NameRow{Endpoint: k.Endpoint, Addr: k.Addr.Addr()}
			for j, class := range values[i].Class {
				if class != 0 {
					row.Class = append(row.Class, class)
					row.Expires = append(row.Expires, now.Add(time.Duration(int64(values[i].ExpiresSeconds[j])*int64(time.Second)-ts.Nano())))
				}
			}
			by[k] = row
		}
		return nil
	})
	return slices.SortedFunc(maps.Values(by), func(a, b datapath.NameRow) int {
		x, y := a.Addr.As16(), b.Addr.As16()
		return cmp.Or(cmp.Compare(a.Endpoint, b.Endpoint), bytes.Compare(x[:], y[:]))
	}), err
}

// EachName calls fn for the rows of the map `fqdn`, in batches. Rows that are written
// meanwhile may be missing. fn must not keep the slices.
func EachName(ctx context.Context, m *ebpf.Map, fn func([]abi.FQDNKey, []abi.FQDNValue) error) error {
	if m == nil || bpfmap.CountedEmpty(m) {
		return nil
	}
	return bpfmap.EachBatch(ctx, m, fn)
}
