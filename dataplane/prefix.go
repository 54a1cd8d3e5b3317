package dataplane

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// prefix is the key of a row of the ipcache. Full-length prefixes are in the exact map,
// which the programs search first, and the others in the trie.
type prefix = projections.Prefix

const fullLength = 128

// allIPv4 is 0.0.0.0/0.
var allIPv4 = prefix{PrefixLen: 96, Addr: abi.Addr{10: 0xff, 11: 0xff}}

// comparePrefixes puts every prefix before those that it contains. Tables have this order, too.
func comparePrefixes(a, b prefix) int {
	if a.PrefixLen != b.PrefixLen {
		return cmp.Compare(a.PrefixLen, b.PrefixLen)
	}
	return a.Addr.Compare(&b.Addr)
}

func shortestFirst(ps []prefix) { slices.SortFunc(ps, comparePrefixes) }

func longestFirst(ps []prefix) {
	shortestFirst(ps)
	slices.Reverse(ps)
}

// resolver finds the longest prefix that contains another one.
type resolver struct {
	get     func(prefix) (abi.IPCacheValue, bool)
	lengths []uint32 // lengths that may occur, longest first
}

func newResolver(rows *prefixRows) resolver { return resolver{rows.get, lengthsOf(&rows.lengths, nil)} }

// lengthsOf returns the lengths that are counted or that occur in rows.
func lengthsOf(counted *[fullLength + 1]int, rows map[prefix]abi.IPCacheValue) []uint32 {
	seen := *counted
	for p := range rows {
		seen[min(p.PrefixLen, fullLength)]++
	}
	var out []uint32
	for n := fullLength; n >= 0; n-- {
		if seen[n] > 0 {
			out = append(out, uint32(n))
		}
	}
	return out
}

// peer returns the peer that the programs find for an address. For a shorter prefix, it returns the peer of the
// addresses in it that match no more specific prefix. If no row contains them, the peer is the world of their family. A
// prefix that contains both families counts as IPv6, because allIPv4 is resolved separately.
func (r resolver) peer(p prefix) uint64 {
	for _, n := range r.lengths {
		if n > p.PrefixLen {
			continue
		}
		if v, ok := r.get(prefix{PrefixLen: n, Addr: p.Addr.Masked(n)}); ok {
			return v.Peer
		}
	}
	return abi.WorldPeer(!isIPv4(p))
}

// contains reports whether q is completely in p.
func contains(p, q prefix) bool {
	return p.PrefixLen <= q.PrefixLen && q.Addr.Masked(p.PrefixLen) == p.Addr
}

func isIPv4(p prefix) bool { return contains(allIPv4, p) }
