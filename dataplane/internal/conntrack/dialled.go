package conntrack

import (
	"fmt"
	"net/netip"
	"unsafe"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

// Dialled returns the address of the service for which a connection goes to its destination. It is not valid if the
// client has dialled the destination itself, or if that is no longer known.
func (t *Table) Dialled(o datapath.Opening) (netip.AddrPort, error) {
	var r record.Record
	found, err := t.findOpened(o.Src, o, &r)
	switch {
	case !found:
		return netip.AddrPort{}, err
	case r.Has(abi.CTService|record.Served) && r.Set != 0:
		return record.End(r.Service, r.ServicePortBE), nil
	case r.Meter == 0:
		return netip.AddrPort{}, nil
	}
	// Only the meter knows what the programs at the socket have translated.
	var m abi.Meter
	if err := t.node.Objs.MetersMap().Lookup(uint32(r.Meter), unsafe.Pointer(&m)); err != nil {
		return netip.AddrPort{}, unlessMissing(fmt.Errorf("map meters: %w", err))
	}
	e, dialled := &m.Opening.Event, record.End(m.Opening.Dialled.Addr, m.Opening.Dialled.PortBE)
	isOwn := record.End(e.Src, e.SrcPortBE) == o.Src && record.End(e.Dst, e.DstPortBE) == o.Dst
	if !isOwn || dialled.Port() == 0 {
		return netip.AddrPort{}, nil
	}
	return dialled, nil
}
