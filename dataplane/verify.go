package dataplane

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// ReadTables reads the maps and returns them as tables. Endpoints are sorted by id, and
// there are no interface numbers and causes. If the rows are the same, the digest is that
// of the desired tables. Node, Revision and Names are empty.
func ReadTables(ctx context.Context, m Maps) (*projections.Tables, error) {
	r, err := readRows(ctx, m, new(prefixTable))
	if err != nil {
		return nil, err
	}
	var eps []*projections.Row[projections.EndpointKey, abi.EndpointValue]
	for _, v := range r.endpoints {
		eps = append(eps, &projections.Row[projections.EndpointKey, abi.EndpointValue]{
			Key: projections.EndpointKey{ID: v.ID}, Value: v,
		})
	}
	prefixes := tableRows(r.prefixes.other)
	for _, row := range prefixes {
		row.Value.Ifindex = 0
	}
	t := new(projections.Tables)
	if t.Endpoints, err = projections.EndpointMap.Table(eps); err != nil {
		return nil, fmt.Errorf("map endpoints: two interfaces have one endpoint: %w", err)
	}
	if t.IPCache, err = projections.IPCacheMap.Table(prefixes); err != nil {
		return nil, fmt.Errorf("map ipcache: %w", err)
	}
	if t.Classes, err = projections.ClassMap.Table(tableRows(r.classes)); err != nil {
		return nil, fmt.Errorf("map classes: %w", err)
	}
	if t.Policy, err = projections.PolicyMap.Table(tableRows(r.policy)); err != nil {
		return nil, fmt.Errorf("map policy: %w", err)
	}
	for i, p := range projections.PlainMaps() {
		table, err := p.Table(tableRows(r.plain[i]))
		if err != nil {
			return nil, err
		}
		t.Plain = append(t.Plain, table)
	}
	return t, nil
}

func tableRows[K, V comparable](m map[K]V) []*projections.Row[K, V] {
	out := make([]*projections.Row[K, V], 0, len(m))
	for k, v := range m {
		out = append(out, &projections.Row[K, V]{Key: k, Value: v})
	}
	return out
}

// Verify reads the maps and compares them with desired, row by row, including the interface
// numbers. The differences are sorted by map, key and kind. Endpoints that are missing in
// bind are reported as missing in the map.
func Verify(ctx context.Context, m Maps, desired *projections.Tables, bind map[uint32]int) ([]datapath.Difference, error) {
	have, err := readRows(ctx, m, &desired.IPCache)
	if err != nil {
		return nil, err
	}
	want, unbound := bindRows(desired, bind)
	out := compareRows(m, have, want, desired)
	for _, id := range unbound {
		row, _ := desired.Endpoints.Get(projections.EndpointKey{ID: id})
		out = append(out, datapath.Difference{
			Map: m.Endpoints.Name(), Kind: datapath.Missing, Key: fmt.Sprintf("endpoint %d without interface", id), Want: projections.EndpointMap.Text(projections.NewLegend(fsm.View{}, desired, ""), row).Value,
		})
	}
	sortDifferences(out)
	return out, nil
}

// compareRows compares all maps row by row. t is used to name the rows, and may be nil.
func compareRows(m Maps, have, want *rows, t *projections.Tables) []datapath.Difference {
	extra, missing := differingPrefixes(have.prefixes, want.prefixes)
	haveExact, haveTrie := split(extra)
	wantExact, wantTrie := split(missing)
	legend := sync.OnceValue(func() *projections.Legend { return projections.NewLegend(fsm.View{}, t, "") })
	ipcache := func(p prefix, v abi.IPCacheValue) projections.RowText {
		return rowText(&projections.IPCacheMap, legend(), p, v)
	}
	out := slices.Concat(
		differences(m.IPCache.Name(), haveExact, wantExact, ipcache),
		differences(m.IPCacheLPM.Name(), haveTrie, wantTrie, ipcache),
		differences(m.Endpoints.Name(), have.endpoints, want.endpoints, func(k abi.EndpointKey, v abi.EndpointValue) projections.RowText {
			text := rowText(&projections.EndpointMap, legend(), projections.EndpointKey{ID: v.ID}, v)
			text.Key = fmt.Sprintf("interface %d", k.Ifindex)
			return text
		}),
		differences(m.Classes.Name(), have.classes, want.classes, func(k abi.ClassKey, v abi.ClassValue) projections.RowText {
			return rowText(&projections.ClassMap, legend(), k, v)
		}),
		differences(m.Policy.Name(), have.policy, want.policy, func(k abi.PolicyKey, v abi.PolicyValue) projections.RowText {
			return rowText(&projections.PolicyMap, legend(), k, v)
		}),
	)
	for i, p := range projections.PlainMaps() {
		out = append(out, differences(p.Name(), have.plain[i], want.plain[i], func(k, v string) projections.RowText { return rowText(&p.Map, legend(), k, v) })...)
	}
	if want.sets != nil {
		hex := func(k, v string) projections.RowText {
			return projections.RowText{Key: fmt.Sprintf("%x", k), Value: fmt.Sprintf("%x", v)}
		}
		out = append(out, differences("sets", have.sets, want.sets, hex)...)
		out = append(out, differences("slots", have.slots, want.slots, hex)...)
	}
	return out
}

func rowText[K, V comparable](m *projections.Map[K, V], l *projections.Legend, k K, v V) projections.RowText {
	return m.Text(l, &projections.Row[K, V]{Key: k, Value: v})
}

func sortDifferences(ds []datapath.Difference) {
	slices.SortFunc(ds, func(a, b datapath.Difference) int {
		if c := strings.Compare(a.Map, b.Map); c != 0 {
			return c
		}
		if c := strings.Compare(a.Key, b.Key); c != 0 {
			return c
		}
		return int(a.Kind) - int(b.Kind)
	})
}

func differences[K, V comparable](name string, have, want map[K]V, text func(K, V) projections.RowText) []datapath.Difference {
	var out []datapath.Difference
	for k, v := range want {
		if old, ok := have[k]; !ok {
			row := text(k, v)
			out = append(out, datapath.Difference{Map: name, Kind: datapath.Missing, Key: row.Key, Want: row.Value})
		} else if old != v {
			was, row := text(k, old), text(k, v)
			if was.Value == row.Value { // the text leaves out some fields
				was.Value, row.Value = fmt.Sprintf("%s %+v", was.Value, old), fmt.Sprintf("%s %+v", row.Value, v)
			}
			out = append(out, datapath.Difference{Map: name, Kind: datapath.Differs, Key: row.Key, Have: was.Value, Want: row.Value})
		}
	}
	for k, v := range have {
		if _, ok := want[k]; !ok {
			row := text(k, v)
			out = append(out, datapath.Difference{Map: name, Kind: datapath.Extra, Key: row.Key, Have: row.Value})
		}
	}
	return out
}

func split(ps map[prefix]abi.IPCacheValue) (exact, trie map[prefix]abi.IPCacheValue) {
	exact, trie = make(map[prefix]abi.IPCacheValue), make(map[prefix]abi.IPCacheValue)
	for p, v := range ps {
		if p.PrefixLen == fullLength {
			exact[p] = v
		} else {
			trie[p] = v
		}
	}
	return exact, trie
}
