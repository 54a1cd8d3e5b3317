package dataplane

import (
	"context"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// rows contains the rows of all maps, as the kernel has them or should have them.
type rows struct {
	prefixes  *prefixRows
	endpoints map[abi.EndpointKey]abi.EndpointValue
	classes   map[abi.ClassKey]abi.ClassValue
	policy    map[abi.PolicyKey]abi.PolicyValue
	plain     []map[string]string // in the order of projections.PlainMaps

	sets, slots map[string]string // nil: computed from the backends in plain
	slotTables  slotTables        // nil: unknown
	// passedOver are the UDP backends from notePassedOver that GoneBackends has not returned yet.
	passedOver map[abi.BackendKey]bool
}

// readRows reads all maps. It needs less memory if most rows of the ipcache are as in like.
func readRows(ctx context.Context, m Maps, like *prefixTable) (*rows, error) {
	return readRowsWith(ctx, m, like, nil)
}

// readRowsWith is readRows for a caller that may have the result of readPrefixes already.
func readRowsWith(ctx context.Context, m Maps, like *prefixTable, prefixes []prefixRow) (r *rows, err error) {
	if prefixes == nil {
		if prefixes, err = readPrefixes(ctx, m, like.Len()); err != nil {
			return nil, err
		}
	}
	r = &rows{prefixes: prefixRowsOf(prefixes, like)}
	if r.endpoints, err = m.Endpoints.Rows(ctx); err != nil {
		return nil, err
	}
	if r.classes, err = m.Classes.Rows(ctx); err != nil {
		return nil, err
	}
	if r.policy, err = m.Policy.Rows(ctx); err != nil {
		return nil, err
	}
	r.plain = make([]map[string]string, len(m.Plain))
	for i, p := range m.Plain {
		if r.plain[i], err = p.Rows(ctx); err != nil {
			return nil, err
		}
	}
	if r.sets, err = m.Sets.Rows(ctx); err != nil {
		return nil, err
	}
	if r.slots, err = m.Slots.Rows(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

// bindRows adds the interface numbers to the desired rows. An endpoint without an interface
// gets no row. Its addresses keep their rows, but without an interface. unbound contains
// the ids of these endpoints, sorted.
func bindRows(t *projections.Tables, bind map[uint32]int) (r *rows, unbound []uint32) {
	r = &rows{
		prefixes:  newPrefixRows(&t.IPCache),
		endpoints: make(map[abi.EndpointKey]abi.EndpointValue, t.Endpoints.Len()),
		classes:   make(map[abi.ClassKey]abi.ClassValue, t.Classes.Len()),
		policy:    make(map[abi.PolicyKey]abi.PolicyValue, t.Policy.Len()),
	}
	for row := range t.Endpoints.All() {
		ifindex := uint32(bind[row.Key.ID])
		if ifindex == 0 {
			unbound = append(unbound, row.Key.ID)
			continue
		}
		r.endpoints[abi.EndpointKey{Ifindex: ifindex}] = row.Value
		for _, a := range addresses(row.Value) {
			p := prefix{PrefixLen: fullLength, Addr: a}
			if v, ok := r.prefixes.inTable(p); ok {
				v.Ifindex = ifindex
				r.prefixes.set(p, v)
			}
		}
	}
	for row := range t.Classes.All() {
		r.classes[row.Key] = row.Value
	}
	for row := range t.Policy.All() {
		r.policy[row.Key] = row.Value
	}
	for _, p := range projections.PlainMaps() {
		plain := make(map[string]string, p.In(t).Len())
		for row := range p.In(t).All() {
			plain[row.Key] = row.Value
		}
		r.plain = append(r.plain, plain)
	}
	return r, unbound
}

// unboundOf returns the ids of endpoints without an interface, sorted.
func unboundOf(t *projections.Tables, bind map[uint32]int) []uint32 {
	var out []uint32
	for row := range t.Endpoints.All() {
		if bind[row.Key.ID] == 0 {
			out = append(out, row.Key.ID)
		}
	}
	slices.Sort(out)
	return out
}

// addresses returns the addresses of an endpoint. IPv4 addresses are mapped to IPv6.
func addresses(v abi.EndpointValue) []abi.Addr {
	var as []abi.Addr
	if v.IPv4 != [4]byte{} {
		a := allIPv4.Addr
		copy(a[12:], v.IPv4[:])
		as = append(as, a)
	}
	if v.IPv6 != [16]byte{} {
		as = append(as, abi.Addr(v.IPv6))
	}
	return as
}

// classOf returns the class of a peer in a scope of one direction. Ingress ignores the
// named ports of peers.
func (r *rows) classOf(scope, peer uint64, d abi.Direction) uint64 {
	if d == abi.Ingress {
		peer = abi.IngressPeer(peer)
	}
	if v, ok := r.classes[abi.ClassKey{Scope: scope, Peer: peer}]; ok {
		return v.Class
	}
	return abi.BaseClass(peer)
}

// refs returns the policy references of an endpoint for both directions.
func refs(v *abi.EndpointValue) [2]*abi.PolicyRef {
	return [2]*abi.PolicyRef{abi.Egress: &v.Egress, abi.Ingress: &v.Ingress}
}
