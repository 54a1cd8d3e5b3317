package projections

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// endpointRows returns a row for each endpoint of the node.
func (b *builder) endpointRows() []*Row[EndpointKey, abi.EndpointValue] {
	var rows []*Row[EndpointKey, abi.EndpointValue]
	for _, e := range b.endpoints {
		if e.subjects[policy.Egress] == nil {
			continue
		}
		rows = append(rows, b.env.endpointRow(e.Endpoint, e.subjects[policy.Egress], e.subjects[policy.Ingress]))
	}
	if h := b.host; h != nil {
		rows = append(rows, b.env.endpointRow(h.Endpoint, h.subjects[policy.Egress], h.subjects[policy.Ingress]))
	}
	return rows
}

func (e env) endpointRow(ep *fsm.Endpoint, egress, ingress *subject) *Row[EndpointKey, abi.EndpointValue] {
	v := abi.EndpointValue{
		ID: ep.ID, Identity: ep.Identity, MAC: ep.MAC,
		Egress: egress.ref(), Ingress: ingress.ref(),
	}
	if e.auditMode || ep.AuditMode {
		v.Egress.Flags |= abi.PolicyAudit
		v.Ingress.Flags |= abi.PolicyAudit
	}
	if ep.ID == HostID && e.marker.exact.on {
		v.Ingress.Flags |= abi.PolicyNamedPods
	}
	if ep.ID == HostID && e.strictHost {
		v.Flags |= abi.EndpointStrict
	}
	if ep.ID != HostID && e.otherProtocols {
		v.Flags |= abi.EndpointPortless | egress.selected
	}
	if ep.Adopted {
		v.Flags |= abi.EndpointAdopted
	}
	if ep.IPv4.IsValid() {
		v.IPv4 = ep.IPv4.As4()
	}
	if ep.IPv6.IsValid() {
		v.IPv6 = ep.IPv6.As16()
	}
	return &Row[EndpointKey, abi.EndpointValue]{
		Key: EndpointKey{ID: ep.ID}, Value: v,
		Cause: Cause{Events: ascending(slices.Concat(endpointEvents(ep), egress.revisions, ingress.revisions, e.enforcement.events()))},
	}
}

func endpointEvents(e *fsm.Endpoint) []log.Revision {
	if e.Created == e.Revision && e.Created == e.IdentityRevision && e.Created != 0 {
		return []log.Revision{e.Created} // most endpoints never change, and need less memory this way
	}
	return ascending([]log.Revision{e.Created, e.Revision, e.IdentityRevision})
}

func (s *subject) ref() abi.PolicyRef {
	r := abi.PolicyRef{
		Table: s.table.id, Scope: s.table.scope.id,
		ClassLens: s.table.classLens, BaseLens: s.table.baseLens, AnyLens: s.table.anyLens,
		Flags: s.table.excludes,
	}
	if s.enforced {
		r.Flags |= abi.PolicyEnforced
	}
	if s.audited {
		r.Flags |= abi.PolicyAuditDefault
	}
	if s.table.byName {
		r.Flags |= abi.PolicyFQDN
	}
	if s.table.byName && s.table.tiered {
		r.Flags |= abi.PolicyNamesByClass
	}
	if s.table.asksDNS {
		r.Flags |= abi.PolicyAsks
	}
	if s.table.asksL7 {
		r.Flags |= abi.PolicyRequests
	}
	return r
}

type ipcacheRow = Row[Prefix, abi.IPCacheValue]

// ipcacheRows returns the owner of each address. If several claim it, the first of these gets it: an endpoint of this
// node, another endpoint, a node, another node's range, a rule's CIDR.
func (b *builder) ipcacheRows(nodes []*fsm.Node) []*ipcacheRow {
	var rows []*ipcacheRow
	seen := make(map[Prefix]bool)
	addValue := func(p netip.Prefix, v abi.IPCacheValue, cause Cause) {
		key := PrefixFrom(p)
		if !seen[key] {
			seen[key] = true
			rows = append(rows, &ipcacheRow{Key: key, Value: v, Cause: cause})
		}
	}
	add := func(p netip.Prefix, peer uint64, cause Cause) { addValue(p, abi.IPCacheValue{Peer: peer}, cause) }
	for _, local := range []bool{true, false} {
		for _, e := range b.endpoints {
			if local != (e.Node == b.node) {
				continue
			}
			for p, v := range b.env.marker.endpointVariants(e.Endpoint, b.node, b.ids) {
				if p.IsValid() {
					addValue(p, abi.IPCacheValue{Peer: v.number, Flags: ownerFlags(e.Endpoint)}, Cause{Events: endpointEvents(e.Endpoint)})
				}
			}
		}
	}
	for _, local := range []bool{true, false} {
		for _, n := range nodes {
			if n.Left || local != (n.Name == b.node) {
				continue
			}
			for p, v := range b.env.marker.nodeVariants(n, local, b.ids) {
				add(p, v.number, Cause{Events: []log.Revision{n.Revision}})
			}
			if local {
				for _, a := range b.env.marker.exact.local(n) {
					add(alone(a), b.ids.localPeer(a), Cause{Events: []log.Revision{n.Revision}})
				}
			}
		}
		for _, n := range nodes {
			if !n.Left && local == (n.Name == b.node) {
				for p, v := range b.env.marker.furtherVariants(n, local, b.ids) {
					add(p, v.number, Cause{Events: []log.Revision{n.Revision}})
				}
			}
		}
	}
	for _, n := range nodes {
		if !n.Left && n.Name != b.node {
			for r, v := range b.env.marker.rangeVariants(n, b.ids) {
				add(r, v.number, Cause{Events: []log.Revision{n.Revision}})
			}
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(b.cidrs), netip.Prefix.Compare) {
		peer := b.ids.cidrPeer(p)
		b.names[peer] = p.String()
		add(p, peer, b.cidrs[p])
	}
	// The map stores IPv4 addresses within ::ffff:0:0/96, and an IPv6 prefix of a rule may
	// contain that range. Because of these two rows, an IPv4 address never matches such a
	// prefix.
	add(netip.PrefixFrom(netip.IPv4Unspecified(), 0), baseWorldIPv4, Cause{})
	add(netip.PrefixFrom(netip.IPv6Unspecified(), 0), baseWorldIPv6, Cause{})
	return rows
}

// rangesOf returns the ranges of a node that other nodes can reach.
func rangesOf(n *fsm.Node) []netip.Prefix {
	if len(n.TunnelAddresses) == 0 {
		return nil
	}
	return n.EndpointCIDRs
}

// PrefixOf returns the prefix of a key in the form that people write.
func PrefixOf(k Prefix) netip.Prefix {
	addr, bits := netip.AddrFrom16(k.Addr), int(k.PrefixLen)
	if addr.Is4In6() && bits >= 96 {
		return netip.PrefixFrom(addr.Unmap(), bits-96)
	}
	return netip.PrefixFrom(addr, bits)
}

// PrefixFrom returns the key of a prefix. It clears the bits after the prefix.
func PrefixFrom(p netip.Prefix) Prefix {
	bits := p.Bits()
	if p.Addr().Is4() {
		bits += 96
	}
	return Prefix{PrefixLen: uint32(bits), Addr: abi.AddrFrom(p.Addr()).Masked(uint32(bits))}
}
