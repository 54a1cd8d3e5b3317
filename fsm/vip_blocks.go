package fsm

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm/vip"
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

// indexBlocks replaces the blocks of the pool with a key in poolBlocks. Call it before the row changes.
func (s *State) indexBlocks(key string, blocks []vip.Range) {
	if old, ok := lookup(s.edge, key); ok {
		for _, r := range old.ranges {
			tree(s.poolBlocks).Delete(blockKey(r.First) + key)
		}
	}
	for _, r := range blocks {
		tree(s.poolBlocks).Set(blockKey(r.First)+key, blockKey(r.Last))
	}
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
