package flows

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/workload"
)

// Limits of a summary's block, which has an hour at most. Sizes are those of [Flow.size].
const (
	rowBytes = 64
	// A client with more than crowdedBytes gets coarser rows, from smallCrowd similar ones on. It loses those beyond maxClientBytes.
	crowdedBytes   = 1500 * rowBytes
	smallCrowd     = 4
	maxClientBytes = 4000 * rowBytes
	maxBlockBytes  = 40_000 * rowBytes
)

// size estimates the bytes of a row in a file. Clients choose its texts freely.
func (f *Flow) size() int {
	size := rowBytes + len(f.Request.Method) + len(f.Request.Path) + len(f.Request.Host) + len(f.Request.Problem)
	for _, name := range f.DstNames {
		size += len(name)
	}
	return size
}

// coarsening joins the rows that differ only in some things, if they are a crowd.
type coarsening struct {
	ignores Varies
	nearby  bool // addresses must have the same first half of their bits
	crowd   int
}

const variesAddresses = VariesSrc | VariesDst

// coarsenings begin with those that lose least.
var coarsenings = []coarsening{
	{ignores: VariesPathIDs, crowd: 20},
	{ignores: VariesPort, crowd: 100},
	{ignores: variesAddresses, nearby: true, crowd: 100},
	{ignores: variesAddresses, crowd: 200},
	{ignores: VariesPath, crowd: 200},
	{ignores: VariesHost, crowd: 200},
	{ignores: variesAddresses | VariesPathIDs, crowd: 400},
	{ignores: ^Varies(0), crowd: 1000},
}

// key is equal for the rows that the coarsening may join.
func (c coarsening) key(f *Flow) countKey {
	k := f.rowKey().countKey
	if c.ignores&variesAddresses != 0 {
		k.Src = c.network(k.Src, k.SrcIdentity)
		k.Dst = c.network(k.Dst, k.DstIdentity)
	}
	if c.ignores&VariesPort != 0 {
		k.Port = 0
	}
	if c.ignores&VariesPath != 0 {
		k.Request.Path = ""
	} else if c.ignores&VariesPathIDs != 0 {
		k.Request.Path = replaceIDs(k.Request.Path, "0")
	}
	if c.ignores&VariesHost != 0 && k.Request.Host != "" {
		k.Request.Host = "*"
	}
	if c.ignores&VariesNames != 0 {
		k.names = ""
	}
	return k
}

// network returns what the coarsening keeps of an address.
func (c coarsening) network(a netip.Addr, identity uint32) netip.Addr {
	isWorld := identity == abi.IdentityWorld || identity == abi.IdentityWorldIPv4 || identity == abi.IdentityWorldIPv6
	switch {
	case identity != 0 && !isWorld:
		return a
	case c.nearby:
		return masked(a, a.BitLen()/2)
	}
	return masked(a, 0)
}

// apply returns the rows after the coarsening. It reuses their memory.
func (c coarsening) apply(rows []*Flow) []*Flow {
	type similar struct {
		rows       int
		sum, first *Flow // the joined row, and the first that is already as coarse as that
	}
	groups := map[countKey]*similar{}
	groupOf := make([]*similar, len(rows))
	for i, f := range rows {
		key := c.key(f)
		if groups[key] == nil {
			groups[key] = new(similar)
		}
		groupOf[i] = groups[key]
		groupOf[i].rows++
	}
	kept := rows[:0]
	for i, f := range rows {
		g := groupOf[i]
		switch {
		case f.Context == 0: // a policy may have changed between such rows
			kept = append(kept, f)
		case g.rows >= c.crowd:
			kept = joinOrKeep(kept, &g.sum, f)
		case f.rowKey().spread.Varies == c.ignores, c.ignores == variesAddresses && f.rowKey().spread.Varies&c.ignores != 0:
			kept = joinOrKeep(kept, &g.first, f) // a flood that lasts has one such row for each minute
		default:
			kept = append(kept, f)
		}
	}
	return kept
}

// joinOrKeep adds a flow to a row. If there is none yet, the flow becomes that row.
func joinOrKeep(kept []*Flow, row **Flow, f *Flow) []*Flow {
	if *row == nil {
		*row = f
		return append(kept, f)
	}
	(*row).join(f)
	return kept
}

// client has a quota of rows: a workload, or all other sources of one workload's flows.
type client struct {
	workload string
	outside  bool
}

func (f *Flow) client() client {
	if f.SrcName == "" {
		return client{workload.NameOf(f.DstName), true}
	}
	return client{workload: workload.NameOf(f.SrcName)}
}

// fit makes the rows of a block coarser where they are crowded, and removes those beyond its limits. It treats each
// client by itself, so a flood costs the others nothing, also at the same server.
// Transfers have the same limits again, so they cost the other rows nothing.
func (b *block) fit() {
	var connections, transfers []*Flow
	for i := range b.flows {
		if f := &b.flows[i]; f.isTransfer() {
			transfers = append(transfers, f)
		} else {
			connections = append(connections, f)
		}
	}
	kept := b.fitRows(connections)
	b.coarse = b.coarse || len(kept) < len(connections)
	b.flows = append(kept, b.fitRows(transfers)...)
	sortByAge(b.flows)
}

// fitRows returns what is left of some rows of the block.
func (b *block) fitRows(rows []*Flow) []Flow {
	byClient := map[client][]*Flow{}
	for _, f := range rows {
		byClient[f.client()] = append(byClient[f.client()], f)
	}
	type ranked struct {
		*Flow
		used int // by its client, up to this row
	}
	var all []ranked
	for _, row := range rows {
		who := row.client()
		used := 0
		for _, f := range coarsen(byClient[who]) {
			used += f.size()
			all = append(all, ranked{f, used})
		}
		delete(byClient, who)
	}
	slices.SortStableFunc(all, func(x, y ranked) int { return cmp.Compare(x.used, y.used) })
	var kept []Flow
	size := 0
	for _, f := range all {
		size += f.size()
		if f.used > maxClientBytes || size > maxBlockBytes {
			b.overflowed += f.events()
		} else {
			kept = append(kept, *f.Flow)
		}
	}
	return kept
}

// coarsen returns the rows of one client without crowds. Allowed flows come first, and of those the most frequent or largest.
func coarsen(rows []*Flow) []*Flow {
	if len(rows) < smallCrowd {
		return rows
	}
	for _, c := range coarsenings {
		rows = c.apply(rows)
	}
	for _, c := range coarsenings {
		size := 0
		for _, f := range rows {
			size += f.size()
		}
		if size > crowdedBytes {
			c.crowd = smallCrowd
			rows = c.apply(rows)
		}
	}
	worth := func(f *Flow) uint64 {
		if f.Verdict == Dropped {
			return 0
		}
		if f.isTransfer() {
			return f.Volume.Bytes()
		}
		return f.Count
	}
	slices.SortStableFunc(rows, func(x, y *Flow) int { return cmp.Compare(worth(y), worth(x)) })
	return rows
}
