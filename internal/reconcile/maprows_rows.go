package reconcile

import (
	"net"
	"net/netip"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/projections"
)

// DumpMap converts rows of a node's tables to messages.
type DumpMap struct {
	*projections.Legend
	Only states.Only
	// Ifindex returns the interface of an endpoint; nil: unknown.
	Ifindex func(endpointID uint32) int
}

// The methods below add a row of a map to a response, each as the API's message for that map.

func (d DumpMap) endpoint(row *projections.Row[projections.EndpointKey, abi.EndpointValue], out *varvev1.DumpResponse) {
	v := &row.Value
	if !d.KeepsID(row.Key.ID) {
		return
	}
	r := &varvev1.EndpointRow{
		Ifindex: d.interfaceOf(row.Key.ID), Id: v.ID, Identity: v.Identity, Mac: net.HardwareAddr(v.MAC[:]).String(), Endpoint: d.Endpoint(row.Key.ID),
		EgressTable: projections.IDText(v.Egress.Table), IngressTable: projections.IDText(v.Ingress.Table),
		EgressEnforced: v.Egress.Flags&abi.PolicyEnforced != 0, IngressEnforced: v.Ingress.Flags&abi.PolicyEnforced != 0,
	}
	if v.IPv4 != ([4]byte{}) {
		r.Ipv4 = netip.AddrFrom4(v.IPv4).String()
	}
	if v.IPv6 != ([16]byte{}) {
		r.Ipv6 = netip.AddrFrom16(v.IPv6).String()
	}
	out.Endpoints = append(out.Endpoints, r)
}

func (d DumpMap) interfaceOf(id uint32) uint32 {
	if d.Ifindex == nil {
		return 0
	}
	return uint32(d.Ifindex(id))
}

func (d DumpMap) ipcache(row *projections.Row[projections.Prefix, abi.IPCacheValue], out *varvev1.DumpResponse) {
	p, peer := projections.PrefixOf(row.Key), row.Value.Peer
	r := &varvev1.IPCacheRow{Prefix: p.String(), Identity: projections.IdentityOf(peer, p.Addr()), Peer: d.Peer(peer, p.Addr())}
	if ep, here := d.EndpointAt(p.Addr()); ep != nil && p.IsSingleIP() {
		if here {
			r.Ifindex = d.interfaceOf(ep.ID)
		}
		if id, ok := d.View.Identity(ep.Identity); ok {
			r.Labels = id.Labels.Strings()
		}
	}
	out.Ipcache = append(out.Ipcache, r)
}

func (d DumpMap) class(row *projections.Row[abi.ClassKey, abi.ClassValue], out *varvev1.DumpResponse) {
	out.Classes = append(out.Classes, &varvev1.ClassRow{
		Scope: projections.IDText(row.Key.Scope), Peer: d.Peer(row.Key.Peer, netip.Addr{}), Class: d.Class(row.Value.Class),
	})
}

func (d DumpMap) policy(row *projections.PolicyRow, out *varvev1.DumpResponse) {
	k, v := row.Key, row.Value
	endpoints, direction := d.Users(k.Table)
	if !d.Only.Keeps(func(e *fsm.Endpoint) bool { return slices.Contains(endpoints, e.Ref.String()) }) {
		return
	}
	r := &varvev1.PolicyRow{
		Table: projections.IDText(k.Table), Class: d.Class(k.Class), Direction: direction,
		Protocol: projections.ProtocolText(k.Protocol), Ports: projections.PortsText(k),
		Verdict: projections.VerdictText(v), Endpoints: endpoints, Row: projections.IDText(v.Row),
	}
	if c, ok := d.Cause(v.Row); ok { // a row that was read from the kernel has no cause
		r.Rules, r.Revisions = convert.Cause(c)
	}
	out.Policies = append(out.Policies, r)
}

func (d DumpMap) plain(p *projections.PlainMap, row *projections.Row[string, string], out *varvev1.DumpResponse) {
	columns := slices.Concat(p.Keys(), p.Values())
	i := slices.IndexFunc(out.Tables, func(t *varvev1.MapTable) bool { return t.Map == p.Name() })
	if i < 0 {
		i = len(out.Tables)
		t := &varvev1.MapTable{Map: p.Name(), Title: p.Title()}
		for _, c := range columns {
			t.Columns = append(t.Columns, c.Name)
		}
		out.Tables = append(out.Tables, t)
	}
	r := &varvev1.MapRow{Key: p.KeyText(d.View, row.Key), Cells: map[string]string{}}
	for j, c := range columns {
		part := row.Key
		if j >= len(p.Keys()) {
			part = row.Value
		}
		r.Cells[c.Name] = c.Text(d.View, part)
	}
	if desired, ok := p.In(d.Tables).Get(row.Key); ok { // a row that was read from the kernel has no cause
		r.Rules, r.Revisions = convert.Cause(desired.Cause)
	}
	out.Tables[i].Rows = append(out.Tables[i].Rows, r)
}

// KeepsID reports whether the rows of the endpoint with an id are wanted. Each node has its own ids.
func (d DumpMap) KeepsID(id uint32) bool {
	return d.Only.Keeps(func(e *fsm.Endpoint) bool { return e.Ref.String() == d.Endpoint(id) })
}
