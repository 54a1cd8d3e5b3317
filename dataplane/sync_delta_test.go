package dataplane

import (
	"context"
	"maps"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// deltaOf compares two complete tables.
func deltaOf(from, to *projections.Tables) projections.Delta {
	return projections.Delta{
		From:      from,
		Endpoints: changesOf(&from.Endpoints, &to.Endpoints),
		IPCache:   changesOf(&from.IPCache, &to.IPCache),
		Classes:   changesOf(&from.Classes, &to.Classes),
		Policy:    changesOf(&from.Policy, &to.Policy),
	}
}

func changesOf[K, V comparable](from, to *projections.Table[K, V]) (c projections.Changes[K, V]) {
	for r := range to.All() {
		if old, ok := from.Get(r.Key); !ok {
			c.Added = append(c.Added, r)
		} else if old.Value != r.Value {
			c.Changed = append(c.Changed, r)
		}
	}
	for r := range from.All() {
		if _, ok := to.Get(r.Key); !ok {
			c.Removed = append(c.Removed, r)
		}
	}
	return c
}

// step changes m in one of the ways in which events do. Usually only pods or only rules
// change.
func (m model) step(t *rapid.T) model {
	other := drawModel(t)
	next := model{pods: m.pods, rules: m.rules, enforced: maps.Clone(m.enforced)}
	switch rapid.IntRange(0, 5).Draw(t, "step") {
	case 0:
		return other
	case 1:
		next.rules, next.enforced = other.rules, other.enforced
	case 2:
		next.rules = append(next.rules[:len(next.rules):len(next.rules)], other.rules...)
	default: // pods are added, removed and changed, and the policies know them already
		next.pods = other.pods
	}
	return next
}

// TestDeltasKeepTheOrderAndTheEnd makes a series of changes, with the same checks as
// TestEveryWriteIsOldOrNew. At the end, the Syncer must know the same as one that reads the
// maps.
func TestDeltasKeepTheOrderAndTheEnd(t *testing.T) {
	partial := 0
	rapid.Check(t, func(t *rapid.T) {
		m := NewMemoryMaps(1 << 16)
		g := &generations{bumped: func() {}}
		m.Generations = g
		s := NewSyncer(m)
		mod := drawModel(t)
		old, bind := mod.build()
		if _, err := s.Sync(context.Background(), old, projections.Delta{}, bind); err != nil {
			t.Fatal(err)
		}
		for range rapid.IntRange(1, 2).Draw(t, "changes") {
			mod = mod.step(t)
			next, nextBind := mod.build()
			for id := range nextBind { // some interfaces are added late, or change
				switch rapid.IntRange(0, 8).Draw(t, "interface") {
				case 0:
					delete(nextBind, id)
				case 1:
					nextBind[id] += 1000
				}
			}
			delta := deltaOf(old, next)
			if s.partial(next, &delta, nextBind) != nil {
				partial++
			}
			before, after := verdictsOf(read(t, m)), verdictsOf(next)
			watch(m, func() error {
				oldOrNew(t, before, after, verdictsOf(read(t, m)))
				return nil
			})
			bound := boundOf(next, nextBind)
			g.bumped = func() { oldOrNew(t, bound, bound, verdictsOf(read(t, m))) }
			was := g.Slot
			had := read(t, m)
			stats, err := s.Sync(context.Background(), next, delta, nextBind)
			if err != nil {
				t.Fatal(err)
			}
			watch(m, nil)
			if d, err := Verify(context.Background(), m, next, nextBind); err != nil || len(d) != len(stats.Unbound) {
				t.Fatalf("Verify: %v, %v; %d endpoints have no interface", d, err, len(stats.Unbound))
			}
			checkGenerations(t, had, read(t, m), before, bound, was, g.Slot)
			kernel, err := readRows(context.Background(), m, new(prefixTable))
			if err != nil {
				t.Fatal(err)
			}
			asMap := cmp.Transformer("all", func(r *prefixRows) map[prefix]abi.IPCacheValue { return maps.Collect(r.all()) })
			if diff := cmp.Diff(kernel, s.have, cmp.AllowUnexported(rows{}), cmpopts.EquateEmpty(), asMap); diff != "" {
				t.Fatalf("rows, -maps +known:\n%s", diff)
			}
			if p := s.have.prefixes; p.table != &next.IPCache || p.lengths != kernel.prefixes.lengths || len(p.other) > 2*len(nextBind) || len(p.missing) > 0 {
				t.Fatalf("prefixes %+v, want lengths %v", p, kernel.prefixes.lengths)
			}
			if got, want := s.have.prefixes.sum(), kernel.prefixes.sum(); got != want {
				t.Fatalf("sums of the prefixes %v, want %v", got, want)
			}
			if s.synced.tables != next || !maps.Equal(s.synced.bind, nextBind) {
				t.Fatalf("held %+v, want the newest tables and %v", s.synced, nextBind)
			}
			old = next
		}
	})
	if partial < 25 {
		t.Errorf("only %d changes were written from the delta alone", partial)
	}
}

// boundOf returns the verdicts of endpoints with an interface. Local senders have their
// identities.
func boundOf(t *projections.Tables, bind map[uint32]int) verdicts {
	var eps []*projections.Row[projections.EndpointKey, abi.EndpointValue]
	for r := range t.Endpoints.All() {
		if bind[r.Key.ID] != 0 {
			eps = append(eps, r)
		}
	}
	only := *t
	var err error
	if only.Endpoints, err = projections.EndpointMap.Table(eps); err != nil {
		panic(err)
	}
	return verdictsOf(&only)
}

func TestADeltaThatDoesNotFollowIsNotTrusted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := NewMemoryMaps(1 << 16)
		s := NewSyncer(m)
		a, bindA := drawModel(t).build()
		b, bindB := drawModel(t).build()
		c, bindC := drawModel(t).build()
		if _, err := s.Sync(context.Background(), a, projections.Delta{}, bindA); err != nil {
			t.Fatal(err)
		}
		delta := deltaOf(b, c)
		switch rapid.IntRange(0, 2).Draw(t, "case") {
		case 0: // b was never written
		case 1: // b was written, then Forget was called, and somebody damaged a map
			if _, err := s.Sync(context.Background(), b, deltaOf(a, b), bindB); err != nil {
				t.Fatal(err)
			}
			for k := range m.Classes.(*MemoryMap[abi.ClassKey, abi.ClassValue]).rows {
				if err := m.Classes.Delete([]abi.ClassKey{k}); err != nil {
					t.Fatal(err)
				}
			}
			s.Forget()
		case 2: // writing b failed
			watch(m, func() error { return datapath.ErrMapFull })
			_, err := s.Sync(context.Background(), b, deltaOf(a, b), bindB)
			watch(m, nil)
			if err != nil && s.synced.tables != nil {
				t.Fatal("the Syncer holds tables that are not in force")
			}
		}
		if _, err := s.Sync(context.Background(), c, delta, bindC); err != nil {
			t.Fatal(err)
		}
		if d, err := Verify(context.Background(), m, c, bindC); err != nil || len(d) > 0 {
			t.Fatalf("Verify: %v, %v", d, err)
		}
	})
}

func TestADeltaMakesRoomAsASyncDoes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(4, 40).Draw(t, "size")
		mod := drawModel(t)
		maps := [2]Maps{NewMemoryMaps(size), NewMemoryMaps(size)}
		syncers := [2]*Syncer{NewSyncer(maps[0]), NewSyncer(maps[1])}
		var last *projections.Tables
		for range 4 {
			next, bind := mod.build()
			var errs [2]error
			_, errs[0] = syncers[0].Sync(context.Background(), next, projections.Delta{}, bind)
			delta := projections.Delta{}
			if last != nil {
				delta = deltaOf(last, next)
			}
			_, errs[1] = syncers[1].Sync(context.Background(), next, delta, bind)
			if (errs[0] == nil) != (errs[1] == nil) {
				t.Fatalf("Sync: %v, Sync: %v", errs[0], errs[1])
			}
			if got, want := read(t, maps[1]).Digest(), read(t, maps[0]).Digest(); got != want {
				t.Fatal("different rows remain")
			}
			last = next
			mod = mod.step(t)
		}
	})
}
