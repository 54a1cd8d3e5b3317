package conntrack

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

// CollectNAT does the same as CollectFlows if any flow is translated, and returns how much room such flows use.
// masqueraded are the containers' ranges.
func (t *Table) CollectNAT(ctx context.Context, masqueraded []netip.Prefix) (use datapath.NATUse, err error) {
	now, err := BootSeconds()
	if err != nil {
		return use, err
	}
	room := int(t.links().MaxEntries()) // its parts are those of ct_charge() in bpf/include/track/record.h
	use.Assured = datapath.MapUse{Map: "nat", Room: room / 4 * 3}
	use.Unassured = datapath.MapUse{Map: "nat", Room: room / 2}
	if t.node.Objs.OverflowUse().Links.Load() == 0 {
		return use, nil
	}
	ports := portCounter{containers: masqueraded, taken: map[portSpace]takenPorts{}}
	_, err = t.collect(ctx, now, func(k record.Key, r *record.Record) {
		if r.ExpiresSeconds <= now {
			return
		}
		ports.add(k.Protocol, r)
		if links := len(r.Links(k.Protocol)); r.Established(k.Protocol) {
			use.Assured.Used += links
		} else if !r.Ended() { // a closed connection makes room for any other
			use.Unassured.Used += links
		}
	})
	use.Forwarded, use.Masqueraded = ports.fullest()
	return use, err
}

// NATRows returns a row for each step of each translation.
func (t *Table) NATRows(ctx context.Context) (rows []datapath.NATRow, err error) {
	now, err := BootSeconds()
	if err != nil {
		return nil, err
	}
	err = eachRecord(ctx, t.records(), func(k record.Key, r *record.Record) error {
		rows = append(rows, natRows(k.Protocol, r, now)...)
		return nil
	})
	return rows, err
}

// EachClient calls fn for each connection from another machine to a published port, also for expired ones.
func (t *Table) EachClient(ctx context.Context, fn func(protocol uint8, client netip.Addr, service, backend netip.AddrPort)) error {
	return eachRecord(ctx, t.records(), func(k record.Key, r *record.Record) error {
		if r.Has(record.Served|record.Direct) && r.Set != 0 {
			fn(k.Protocol, r.Client.Addr(), record.End(r.Service, r.ServicePortBE), record.End(r.Backend, r.BackendPortBE))
		}
		return nil
	})
}

// natRows returns the steps that bpf/include/nat/nat.h describes.
func natRows(protocol uint8, r *record.Record, now uint32) (rows []datapath.NATRow) {
	add := func(hook abi.NATHook, src, dst, newSrc, newDst netip.AddrPort) {
		rows = append(rows, datapath.NATRow{
			Hook: hook, Protocol: protocol, Src: src, Dst: dst, NewSrc: newSrc, NewDst: newDst,
			ExpiresIn: expiresIn(r, now), Assured: r.ExpiresSeconds > now && r.Established(protocol),
		})
	}
	client, backend := record.End(r.Client, r.ClientPortBE), record.End(r.Backend, r.BackendPortBE)
	replies := r.ReturnKey(protocol)
	answers, leaves := abi.NATOut, abi.NATOut
	if replies.Hook == abi.NATFromClient { // a container is its own backend
		answers, leaves = abi.NATFromClient, abi.NATFromClient
	} else if r.Has(abi.CTService) {
		answers = abi.NATToClient
	}
	if r.Has(record.Requested) {
		first, service := record.End(r.Client, r.FirstPortBE), record.End(r.Service, r.ServicePortBE)
		add(r.RequestKey(protocol).Hook, first, service, client, backend)
		if !r.Has(record.Direct | record.Moved) {
			add(answers, backend, client, service, first)
		}
	}
	if r.Has(record.SNAT) {
		node, server := record.End(r.Node, r.NodePortBE), record.End(replies.Src, replies.SrcPortBE)
		add(leaves, client, backend, node, backend)
		add(replies.Hook, server, node, server, client)
	}
	return rows
}
