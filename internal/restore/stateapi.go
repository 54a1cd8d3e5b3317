package restore

import (
	"fmt"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
)

// This file converts the tables of the state to the messages of `audit at`, `audit diff` and `snapshot inspect`.
// It knows the tables only by fsm.Tables.

// StateKinds returns the kinds of all rows.
func StateKinds() (kinds []string) {
	for _, t := range fsm.Tables() {
		kinds = append(kinds, t.Kind)
	}
	return kinds
}

// StateSummary counts the rows of each table, except for the log's bookkeeping.
func StateSummary(v fsm.View) (out []*varvev1.AuditStateTable) {
	for _, t := range fsm.Tables() {
		if t.Owner != fsm.OwnerBookkeeping {
			own, remote := t.Count(v)
			out = append(out, &varvev1.AuditStateTable{
				Name:        t.Name,
				Kind:        t.Kind,
				Owner:       string(t.Owner),
				Count:       uint64(own),
				RemoteCount: uint64(remote),
			})
		}
	}
	return out
}

// StateCounts returns the field counts of an AuditAtResponse, for some kinds of a summary.
func StateCounts(summary []*varvev1.AuditStateTable, kinds ...string) (out []*varvev1.AuditCount) {
	for _, t := range summary {
		if slices.Contains(kinds, t.Kind) {
			out = append(out, &varvev1.AuditCount{What: t.Name, Count: t.Count})
		}
	}
	return out
}

// AddRows adds the rows to a summary. Of the kinds in onlyRemote it leaves out the rows of this cluster.
func AddRows(summary []*varvev1.AuditStateTable, v fsm.View, onlyRemote ...string) {
	for d := range fsm.Diff(fsm.View{}, v, fsm.ObjectTables()) {
		if !d.Is.Remote && slices.Contains(onlyRemote, d.Table.Kind) {
			continue
		}
		row := &varvev1.AuditStateRow{Name: d.Is.Name, Text: text(d.Is), Revision: uint64(d.Is.Revision), Stream: d.Is.Stream}
		if d.Table.Owner == fsm.OwnerApplied {
			row.Yaml = ManifestOf(d.Is)
		}
		t := summary[slices.IndexFunc(summary, func(t *varvev1.AuditStateTable) bool { return t.Kind == d.Table.Kind })]
		t.Rows = append(t.Rows, row)
	}
}

// ChangeMessage converts a difference between two Views.
func ChangeMessage(d fsm.Difference, was, is fsm.View) *varvev1.AuditStateChange {
	out := &varvev1.AuditStateChange{
		Kind:     d.Table.Kind,
		Name:     d.Row().Name,
		Was:      text(d.Was),
		Is:       text(d.Is),
		Revision: uint64(d.Revision()),
		Stream:   d.Row().Stream,
		Owner:    string(d.Table.Owner),
	}
	if (d.Was != nil && d.Is != nil) || d.Table.Owner == fsm.OwnerApplied {
		label := func(v fsm.View) string { return fmt.Sprintf("%s %s at revision %d", out.Kind, out.Name, v.Revision()) }
		out.Diff = Diff(d, label(was), label(is))
	}
	return out
}

func text(r *fsm.Row) string { return r.Text(Time) }
