package fsm

import (
	"fmt"
	"iter"
	"math/big"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// PoolOf returns the pool that has an address. A pool does not have those that it leaves out for nodes and gateways.
func (v View) PoolOf(a netip.Addr) (*VIPConfig, bool) {
	pool := v.tables().poolAt(a)
	if pool == nil {
		return nil, false
	}
	if _, leftOut := v.tables().machineAt(a); leftOut {
		return nil, false
	}
	return pool, true
}

// PoolUsage returns how many addresses a pool has, and at how many of them there is a service. Those that it
// leaves out count for neither.
func (v View) PoolUsage(pool *VIPConfig) (total *big.Int, used int) {
	leftOut := v.tables().leftOut(pool.ranges...)
	total = big.NewInt(-int64(len(leftOut)))
	for _, r := range pool.ranges {
		total.Add(total, r.Size())
		for a := range v.tables().claimedIn(r) {
			if _, is := leftOut[a]; !is {
				used++
			}
		}
	}
	return total, used
}

// CheckPools returns an error if a node or its gateway has got an address that a service keeps, or if a pool overlaps
// something that a node has got since the pool was stored.
func (v View) CheckPools() error {
	for p := range v.VIPConfigs(eventpb.EdgeKind_ADDRESS_POOL) {
		if err := v.tables().poolConflict(p); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	return v.tables().checkMachines()
}

// poolConflict returns an error if a pool overlaps another pool, containers, or another cluster; by the old rule also a node.
func (t *tables) poolConflict(pool *VIPConfig) error {
	return t.poolConflictWith(pool, !t.corrected(CorrectionPoolsAroundNodes), t.overlapsPools(pool))
}

// poolConflictWith compares with the addresses of nodes, and with other pools, only if told so.
func (t *tables) poolConflictWith(pool *VIPConfig, nodes, pools bool) error {
	if len(pool.ranges) == 0 {
		return nil
	}
	for r, whose := range t.rangesInUse(pool.Set.Ref.Name, nodes, pools) {
		if i := slices.IndexFunc(pool.ranges, r.Overlaps); i >= 0 {
			return fmt.Errorf("%s: %s overlaps %s, %s %s; %w", vip.BlockPath(i), pool.ranges[i], r, whose[0], whose[1], ErrPoolConflict)
		}
	}
	return nil
}

// rangesInUse yields the addresses that the pool with a name must not have, each with the two halves of a description.
// nodes adds the addresses of nodes, and pools the blocks of other pools.
func (t *tables) rangesInUse(pool string, nodes, pools bool) iter.Seq2[vip.Range, [2]string] {
	return func(yield func(vip.Range, [2]string) bool) {
		more := true
		add := func(r vip.Range, what, name string) { more = more && yield(r, [2]string{what, name}) }
		for p := range t.edgeObjects(eventpb.EdgeKind_ADDRESS_POOL) {
			if !pools || !more {
				break
			}
			for _, r := range p.ranges {
				if p.Set.Ref.Name != pool {
					add(r, "a block of the pool", p.Set.Ref.Name)
				}
			}
		}
		for x := range all(t.clusters) {
			for _, p := range x.Ranges {
				add(vip.RangeOf(p), "a range of the cluster", x.Name)
			}
		}
		// A pool of containers counts once a node has a range of it. Kubernetes may give out other ranges.
		settings := t.currentSettings()
		unused := []Pool{settings.IPv4Pool, settings.IPv6Pool}
		for n := range all(t.nodes) {
			if n.Left {
				continue
			}
			for _, a := range n.Addresses {
				if nodes {
					add(vip.Range{First: a, Last: a}, "an address of the node", n.Name)
				}
			}
			for _, p := range n.EndpointCIDRs {
				add(vip.RangeOf(p), "the containers of the node", n.Name)
				if i := slices.IndexFunc(unused, func(pool Pool) bool { return pool.Holds(p) }); i >= 0 {
					add(vip.RangeOf(unused[i].CIDR), "from which nodes get", "ranges for containers")
					unused = slices.Delete(unused, i, i+1)
				}
			}
		}
	}
}

// checkPoolsApart returns an error if one of the ranges has addresses of a pool.
func (t *tables) checkPoolsApart(what string, ranges ...netip.Prefix) error {
	for p := range t.edgeObjects(eventpb.EdgeKind_ADDRESS_POOL) {
		for _, r := range ranges {
			if i := slices.IndexFunc(p.ranges, vip.RangeOf(r).Overlaps); i >= 0 {
				return fmt.Errorf("%s: %s overlaps %s of %s, which is for services; change one of them", what, r, p.ranges[i], p)
			}
		}
	}
	return nil
}

// claimedIn yields the addresses of a range at which a service has a frontend, ascending.
func (t *tables) claimedIn(r vip.Range) iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		var previous netip.Addr
		tree(t.claims).Ascend(frontendKey(r.First, 0, 0), func(key, _ string) bool {
			a := netip.AddrFrom16([16]byte([]byte(key[:16]))).Unmap()
			if a == previous {
				return true
			}
			previous = a
			return r.Contains(a) && yield(a)
		})
	}
}

// lowestFree returns the first address of a range that neither a service nor a node or an endpoint has, and that
// is not left out.
func (t *tables) lowestFree(r vip.Range, leftOut func(netip.Addr) bool) (netip.Addr, bool) {
	for r.Contains(r.First) {
		for a := range t.claimedIn(r) {
			if a != r.First {
				break
			}
			r.First = a.Next()
		}
		if t.ownerOf(r.First) == "" && !leftOut(r.First) {
			return r.First, r.Contains(r.First)
		}
		r.First = r.First.Next()
	}
	return netip.Addr{}, false
}

// ServicesWithAddress returns the services that have a port at an address, sorted by namespace and name.
func (v View) ServicesWithAddress(a netip.Addr) []*Service { return v.tables().servicesWith(a) }

// ServiceWithin returns the service with the lowest address in a range.
func (v View) ServiceWithin(p netip.Prefix) (found *Service, ok bool) {
	first := p.Addr()
	if first.IsUnspecified() { // node ports have it
		first = first.Next()
	}
	tree(v.tables().claims).Ascend(frontendKey(first, 0, 0), func(key, service string) bool {
		if p.Contains(netip.AddrFrom16([16]byte([]byte(key[:16]))).Unmap()) {
			found, ok = lookup(v.tables().services, service)
		}
		return false
	})
	return found, ok
}

func (t *tables) servicesWith(a netip.Addr) (out []*Service) {
	from := frontendKey(a, 0, 0)[:16]
	var keys []string
	tree(t.claims).Ascend(from, func(key, service string) bool {
		if key[:16] != from {
			return false
		}
		keys = append(keys, service)
		return true
	})
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if x, ok := lookup(t.services, key); ok {
			out = append(out, x)
		}
	}
	return out
}
