package conntrack

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// CollectGrace is how long an expired record stays. A program that has just found it may still extend it.
const CollectGrace = 2

// CollectFlows removes expired records with their links, and returns their number. Packets may flow meanwhile.
func (t *Table) CollectFlows(ctx context.Context) (int, error) {
	now, err := BootSeconds()
	if err != nil {
		return 0, err
	}
	return t.collect(ctx, now, func(record.Key, *record.Record) {})
}

// collection is one pass over conntrack.
type collection struct {
	*Table

	now     uint32
	removed int
	seed    maphash.Seed
	linked  map[uint64]bool // the keys of the links that records need; hashes take less memory
}

// collect does the work of CollectFlows, and calls keep for the other records. It also corrects the counts of the programs.
func (t *Table) collect(ctx context.Context, now uint32, keep func(record.Key, *record.Record)) (removed int, err error) {
	t.collecting.Lock()
	defer t.collecting.Unlock()
	o := t.node.Objs
	c := collection{Table: t, now: now, seed: maphash.MakeSeed(), linked: map[uint64]bool{}}
	counts := [...]*bpf.Recount{o.Recount(0), o.Recount(1)}
	err = eachRecord(ctx, t.records(), func(k record.Key, r *record.Record) error {
		if gone, err := c.removeExpired(k, r); gone || err != nil {
			return err
		}
		if !r.Has(abi.CTOverflow) {
			counts[k.Family()].Add(r.Holder())
		}
		for _, link := range r.Links(k.Protocol) {
			c.linked[maphash.Comparable(c.seed, link)] = true
		}
		keep(k, r)
		return nil
	})
	if err != nil {
		return c.removed, err
	}
	for _, count := range counts {
		count.End()
	}
	if err := c.removeLinks(ctx); err != nil {
		return c.removed, fmt.Errorf("map nat: %w", err)
	}
	return c.removed, o.ForgetHolders()
}

func (c *collection) expired(r *record.Record) bool {
	return int64(r.ExpiresSeconds)+CollectGrace < int64(c.now)
}

// removeExpired reads a record again just before it removes it.
func (c *collection) removeExpired(k record.Key, r *record.Record) (gone bool, err error) {
	if !c.expired(r) {
		return false, nil
	}
	found, err := c.find(k, r)
	if !found || !c.expired(r) {
		return !found, err
	}
	c.removed++
	return true, unlessMissing(c.records()[k.Family()].Delete(k.Bytes()))
}

// removeLinks removes the links that lead to no record, and counts the others.
func (c *collection) removeLinks(ctx context.Context) error {
	links, use := c.links(), c.node.Objs.OverflowUse()
	before, found := use.Links.Load(), int32(0)
	if before == 0 && hasNoRows(links) {
		return nil
	}
	err := eachRow(ctx, links, func(k *abi.NATKey, _ *record.Link) error {
		if !c.linked[maphash.Comparable(c.seed, *k)] {
			switch needed, err := c.isNeeded(k); {
			case err != nil:
				return err
			case !needed:
				return unlessMissing(links.Delete(k))
			}
		}
		found++
		return nil
	})
	if err == nil {
		use.Links.Add(found - before) // a link that was added meanwhile may count twice until the next pass
	}
	return err
}

// isNeeded reports whether a link leads to a record that has its addresses. It may be newer than the pass.
func (c *collection) isNeeded(k *abi.NATKey) (bool, error) {
	var link record.Link
	if err := c.links().Lookup(k, &link); err != nil {
		return false, unlessMissing(err)
	}
	var r record.Record
	found, err := c.find(link.Key(), &r)
	// The programs set the flag for a translated source after they have added its link.
	return found && (slices.Contains(r.Links(k.Protocol), *k) || r.ReturnKey(k.Protocol) == *k), err
}
