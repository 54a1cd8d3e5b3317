package fsm

import (
	"encoding/binary"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// blockKeyBytes is the length of a [blockKey].
const blockKeyBytes = 17

// blockKey sorts like the addresses: IPv4 first.
func blockKey(a netip.Addr) string {
	family, bytes := "4", a.As16()
	if a.Is6() {
		family = "6"
	}
	return family + string(bytes[:])
}

// addressIn returns the address with whose [blockKey] a key begins.
func addressIn(key string) netip.Addr {
	a := netip.AddrFrom16([16]byte([]byte(key[1:blockKeyBytes])))
	if key[0] == '4' {
		return a.Unmap()
	}
	return a
}

// ageKey sorts pools by their first revision, and then by name.
func ageKey(pool *VIPConfig) string {
	return string(binary.BigEndian.AppendUint64(nil, uint64(pool.Created))) + pool.Set.Ref.Name
}

// indexPool adds an object to poolsByAge and poolBlocks, if it is a pool.
func (s *State) indexPool(o *VIPConfig) {
	if o.Set.Ref.Kind != eventpb.EdgeKind_ADDRESS_POOL {
		return
	}
	key := o.String()
	tree(s.poolsByAge).Set(ageKey(o), o)
	for _, r := range o.ranges {
		tree(s.poolBlocks).Set(blockKey(r.First)+key, blockKey(r.Last))
	}
}

// unindexPool undoes indexPool for the stored object with a key. Call it before the row changes.
func (s *State) unindexPool(key string) {
	old, ok := lookup(s.edge, key)
	if !ok || old.Set.Ref.Kind != eventpb.EdgeKind_ADDRESS_POOL {
		return
	}
	tree(s.poolsByAge).Delete(ageKey(old))
	for _, r := range old.ranges {
		tree(s.poolBlocks).Delete(blockKey(r.First) + key)
	}
}

// oldestPools yields all pools, the oldest first.
func (t *tables) oldestPools() iter.Seq[*VIPConfig] {
	return func(yield func(*VIPConfig) bool) {
		tree(t.poolsByAge).Scan(func(_ string, pool *VIPConfig) bool { return yield(pool) })
	}
}

// poolAt returns the pool with a block that contains an address, or nil.
func (t *tables) poolAt(a netip.Addr) (pool *VIPConfig) {
	at := blockKey(a)
	tree(t.poolBlocks).Descend(at+"\xff", func(key, last string) bool {
		if a.IsValid() && last >= at {
			pool, _ = lookup(t.edge, key[blockKeyBytes:])
		}
		return false
	})
	return pool
}

// poolSpan returns the smallest range that covers all pools in the family of an address, or false if it has none.
func (t *tables) poolSpan(like netip.Addr) (span vip.Range, ok bool) {
	family := blockKey(like)[:1]
	tree(t.poolBlocks).Ascend(family, func(key, _ string) bool {
		span.First, ok = addressIn(key), strings.HasPrefix(key, family)
		return false
	})
	tree(t.poolBlocks).Descend(family+strings.Repeat("\xff", blockKeyBytes), func(_, last string) bool {
		span.Last = addressIn(last)
		return false
	})
	return span, ok
}

// overlapsPools reports whether a pool overlaps another one. The stored pools must not overlap each other, which
// they may do during a restore.
func (t *tables) overlapsPools(pool *VIPConfig) bool {
	own := pool.String()
	return slices.ContainsFunc(pool.ranges, func(r vip.Range) (overlaps bool) {
		first := blockKey(r.First)
		tree(t.poolBlocks).Descend(blockKey(r.Last)+"\xff", func(key, last string) bool {
			overlaps = last >= first && key[blockKeyBytes:] != own
			return last >= first && !overlaps
		})
		return overlaps
	})
}

// overlappingPools returns the keys of all stored pools that overlap another one.
func (t *tables) overlappingPools() map[string]bool {
	found := map[string]bool{}
	var end, owner string // of the block that reaches furthest so far
	tree(t.poolBlocks).Scan(func(key, last string) bool {
		first, pool := key[:blockKeyBytes], key[blockKeyBytes:]
		if first <= end {
			found[pool], found[owner] = true, true
		}
		if last > end {
			end, owner = last, pool
		}
		return true
	})
	return found
}
