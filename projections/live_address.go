package projections

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
)

// Ranks of the claimants of an address. The lowest rank gets the address.
const (
	rankLocalEndpoint uint8 = iota
	rankRemoteEndpoint
	rankLocalNode
	rankLocalAddress
	rankRemoteNode
	rankFurther // a further address of another node
	rankRange   // a range of another node
	rankCIDR
	// rankDefault is for 0.0.0.0/0 and ::/0. Without these rows, an IPv4 address could
	// match an IPv6 prefix that contains ::ffff:0:0/96, where the map has IPv4 addresses.
	rankDefault
)

// claimant is a possible owner of a prefix.
type claimant struct {
	rank  uint8
	flags uint32 // see ownerFlags
	name  string // distinguishes claimants of the same rank, and sorts them; empty if there is at most one
	peer  uint64
	cause Cause
}

func (c claimant) value() abi.IPCacheValue { return abi.IPCacheValue{Peer: c.peer, Flags: c.flags} }

func compareClaimants(a, b claimant) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.name, b.name))
}

func (x *live) claim(p netip.Prefix, c claimant) {
	key := PrefixFrom(p)
	if _, known := x.claims[key]; !known && c.rank == rankRemoteEndpoint {
		x.remoteRows = append(x.remoteRows, ipcacheRow{key, c.value(), c.cause})
		if len(x.remoteRows) == remoteRowsBatch {
			x.flushRemoteRows()
		}
		return
	}
	all := x.claimants(key)
	at, known := slices.BinarySearchFunc(all, c, compareClaimants)
	if known {
		all[at] = c
	} else {
		all = slices.Insert(all, at, c)
	}
	x.claims[key] = all
	x.dirtyPrefixes[key] = struct{}{}
}

func (x *live) unclaim(p netip.Prefix, rank uint8, name string) {
	key := PrefixFrom(p)
	x.claims[key] = slices.DeleteFunc(x.claimants(key), func(c claimant) bool { return c.rank == rank && c.name == name })
	x.dirtyPrefixes[key] = struct{}{}
}

// claimants returns the claimants of a prefix. Most addresses are claimed only by one endpoint of another node. For
// these there is no entry in claims, to save memory: the row of the ipcache says the same.
func (x *live) claimants(key Prefix) []claimant {
	if all, known := x.claims[key]; known {
		return all
	}
	x.flushRemoteRows()
	if row, ok := x.ipcache.get(key); ok {
		return []claimant{{rank: rankRemoteEndpoint, flags: row.Value.Flags, peer: row.Value.Peer, cause: row.Cause}}
	}
	return nil
}

// remoteRowsBatch is how many rows are written together. That is faster, because they are sorted first.
const remoteRowsBatch = 4096

// flushRemoteRows writes the rows of addresses that only one endpoint claims.
func (x *live) flushRemoteRows() {
	x.ipcache.setAll(x.remoteRows, 1)
	clear(x.remoteRows)
	x.remoteRows = x.remoteRows[:0]
}

func (x *live) reconcilePrefix(p Prefix) {
	all := x.claims[p]
	if len(all) == 0 {
		delete(x.claims, p)
		x.ipcache.remove(p)
		return
	}
	row, ok := x.ipcache.get(p)
	if value := all[0].value(); !ok || row.Value != value {
		x.ipcache.set(p, value, all[0].cause)
	} else {
		x.ipcache.setCause(p, all[0].cause)
	}
	if len(all) == 1 && all[0].rank == rankRemoteEndpoint {
		delete(x.claims, p)
	}
}

func sameCause(a, b Cause) bool {
	return slices.Equal(a.Events, b.Events) && slices.Equal(a.Rules, b.Rules)
}

// cidr is a prefix that rules of local subjects name.
type cidr struct {
	prefix netip.Prefix
	number uint64
	tables map[*liveTable]struct{}
	placed bool
}

func (x *live) useCIDR(p netip.Prefix, t *liveTable) {
	c, ok := x.cidrs[p]
	if !ok {
		c = &cidr{prefix: p, tables: make(map[*liveTable]struct{})}
		x.cidrs[p] = c
	}
	c.tables[t] = struct{}{}
	x.dirtyCIDRs[p] = struct{}{}
}

func (x *live) unuseCIDR(p netip.Prefix, t *liveTable) {
	delete(x.cidrs[p].tables, t)
	x.dirtyCIDRs[p] = struct{}{}
}

// reconcileCIDR adds a prefix to the peers if a table uses it, else removes it.
func (x *live) reconcileCIDR(p netip.Prefix) {
	if x.tooLarge {
		return
	}
	c := x.cidrs[p]
	switch used := len(c.tables) > 0; {
	case used && !c.placed:
		c.placed, c.number = true, x.ids.cidrPeer(p)
		x.name(c.number, p.String())
		x.placeCIDR(c)
	case !used && c.placed:
		c.placed = false
		x.removeCIDR(c)
		x.name(c.number, "")
		x.ids.release("cidr", c.number)
	}
}

// claimCIDR updates the row of a prefix in the ipcache.
func (x *live) claimCIDR(p netip.Prefix) {
	c := x.cidrs[p]
	if !c.placed {
		delete(x.cidrs, p)
		x.unclaim(p, rankCIDR, "")
		return
	}
	var causes []Cause
	//purity:ordered mergeCauses sorts
	for t := range c.tables {
		causes = append(causes, t.prefixes[p])
	}
	x.claim(p, claimant{rank: rankCIDR, peer: c.number, cause: mergeCauses(causes)})
}
