package reconcile

import (
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/projections"
)

// The code in maprows*.go converts the rows of a node's BPF maps to the API's messages.

// nodeMap shows one of a node's BPF maps in `varve bpf`, diffs, and questions about a row's cause. Its
// description is in package projections; only the API's messages for rows are here, in rows.go.
type nodeMap[K, V comparable] struct {
	*projections.Map[K, V]
	kind varvev1.Map // MAP_UNSPECIFIED: requests use its name
	// list adds a row to a response, if it concerns the endpoint to which the dump is limited.
	list func(d DumpMap, row *projections.Row[K, V], out *varvev1.DumpResponse)
}

// BPFMap shows the rows of one BPF map.
type BPFMap interface {
	Command() string
	Messages() varvev1.Map
	Dump(d DumpMap, t *projections.Tables, out *varvev1.DumpResponse) error
	Row(l *projections.Legend, key string) (projections.RowText, bool, error)
	Diff(was, is *projections.Legend, fn func(was, is *projections.RowText) error) error
}

// BPFMaps has all maps, in the order of output.
var BPFMaps = func() []BPFMap {
	all := []BPFMap{
		&nodeMap[projections.EndpointKey, abi.EndpointValue]{&projections.EndpointMap, varvev1.Map_MAP_ENDPOINT, DumpMap.endpoint},
		&nodeMap[projections.Prefix, abi.IPCacheValue]{&projections.IPCacheMap, varvev1.Map_MAP_IPCACHE, DumpMap.ipcache},
		&nodeMap[abi.ClassKey, abi.ClassValue]{&projections.ClassMap, varvev1.Map_MAP_CLASS, DumpMap.class},
		&nodeMap[abi.PolicyKey, abi.PolicyValue]{&projections.PolicyMap, varvev1.Map_MAP_POLICY, DumpMap.policy},
		&nodeMap[projections.OpenedKey, projections.OpenedValue]{&projections.FQDNMap, varvev1.Map_MAP_FQDN, DumpMap.fqdn},
	}
	for _, p := range projections.PlainMaps() {
		all = append(all, &nodeMap[string, string]{Map: &p.Map, list: func(d DumpMap, row *projections.Row[string, string], out *varvev1.DumpResponse) { d.plain(p, row, out) }})
	}
	return all
}()

// BPFMapNames has the names of the maps in All.
var BPFMapNames = func() (names []string) {
	for _, m := range BPFMaps {
		names = append(names, m.Command())
	}
	return names
}()

func (m *nodeMap[K, V]) Messages() varvev1.Map { return m.kind }

// Dump adds the rows of t to a response.
func (m *nodeMap[K, V]) Dump(d DumpMap, t *projections.Tables, out *varvev1.DumpResponse) error {
	table, err := m.Rows(d.View, t)
	for row := range table.All() {
		m.list(d, row, out)
	}
	return err
}

// Row finds the row for a key.
func (m *nodeMap[K, V]) Row(l *projections.Legend, key string) (projections.RowText, bool, error) {
	table, err := m.Rows(l.View, l.Tables)
	row, ok := m.Find(l, &table, key)
	return row, ok, err
}

// Diff calls fn for each row that was added, removed or changed between two tables.
func (m *nodeMap[K, V]) Diff(was, is *projections.Legend, fn func(was, is *projections.RowText) error) error {
	before, err := m.Rows(was.View, was.Tables)
	if err != nil {
		return err
	}
	after, err := m.Rows(is.View, is.Tables)
	if err != nil {
		return err
	}
	text := func(l *projections.Legend, row *projections.Row[K, V]) *projections.RowText {
		if row == nil {
			return nil
		}
		t := m.Text(l, row)
		return &t
	}
	return projections.DiffTable(&before, &after, func(a, b *projections.Row[K, V]) error { return fn(text(was, a), text(is, b)) })
}

// RowChange converts a difference in a row. One of was and is may be nil.
func RowChange(table string, was, is *projections.RowText) *varvev1.AuditRowChange {
	out := &varvev1.AuditRowChange{Map: table}
	for _, side := range []struct {
		row  *projections.RowText
		text *string
	}{{was, &out.Was}, {is, &out.Is}} {
		if side.row == nil {
			continue
		}
		out.Key, *side.text = side.row.Key, side.row.Value
		out.Rules, out.Revisions = convert.Cause(side.row.Cause)
	}
	return out
}

// NewLegend returns the names for the rows of a node's tables, with times in UTC.
func NewLegend(view fsm.View, t *projections.Tables, node string) *projections.Legend {
	l := projections.NewLegend(view, t, node)
	l.Time = func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
	return l
}
