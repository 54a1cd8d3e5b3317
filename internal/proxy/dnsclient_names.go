package proxy

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// ClientNames lets the rest of the agent ask the DNS proxy for its open addresses.
type ClientNames struct {
	proxy   *LinkClient
	view    func() fsm.View
	current func() *projections.Tables
	node    string
}

// Learned implements server.Names.
func (n *ClientNames) Learned(ctx context.Context, of fsm.EndpointRef, addr netip.Addr, name string) ([]verdict.LearnedAddress, error) {
	return n.proxy.Known(ctx, of.String(), addr, name)
}

// Verify implements server.Names.
func (n *ClientNames) Verify(ctx context.Context) (int, []datapath.Difference, error) {
	count, told, err := n.proxy.Verify(ctx)
	return count, n.describe(told), err
}

// Repair lets the proxy repair rows that others have changed.
func (n *ClientNames) Repair(ctx context.Context) (int, []datapath.Difference, error) {
	count, told, err := n.proxy.Repair(ctx)
	return count, n.describe(told), err
}

// describe converts differences to readable text.
func (n *ClientNames) describe(told []link.Difference) (out []datapath.Difference) {
	if len(told) == 0 {
		return nil
	}
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts) // cannot fail
	began := time.Now().Unix() - ts.Sec
	legend := projections.NewLegend(n.view(), n.current(), n.node)
	legend.Time = func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
	for _, d := range told {
		x := datapath.Difference{Map: projections.FQDNMap.Name(), Kind: datapath.Differs}
		text := func(v *abi.FQDNValue) string {
			row := projections.Row[projections.OpenedKey, projections.OpenedValue]{Key: projections.OpenedKey{Endpoint: d.Endpoint, Addr: d.Addr}}
			for i, class := range v.Class {
				row.Value.Class[i], row.Value.ExpiresNS[i] = class, (began+int64(v.ExpiresSeconds[i]))*int64(time.Second)
			}
			t := projections.FQDNMap.Text(legend, &row)
			x.Key = t.Key
			return t.Value
		}
		if d.Have == nil {
			x.Kind = datapath.Missing
		} else {
			x.Have = text(d.Have)
		}
		if d.Want == nil {
			x.Kind = datapath.Extra
		} else {
			x.Want = text(d.Want)
		}
		out = append(out, x)
	}
	return out
}
