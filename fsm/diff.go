package fsm

import (
	"iter"
	"slices"

	"github.com/varve-net/varve/log"
)

// Difference is a row that differs between two Views. Was is nil if the row was added, and Is if it was removed.
type Difference struct {
	Table   *Table
	Was, Is *Row
}

// Row returns the later row, or the earlier one if it was removed.
func (d Difference) Row() *Row {
	if d.Is == nil {
		return d.Was
	}
	return d.Is
}

// Revision returns the revision of Row. It is 0 if the row has changed without remembering when, as a node does when an
// orchestrator labels it.
func (d Difference) Revision() log.Revision {
	if d.Was != nil && d.Is != nil && d.Was.Revision == d.Is.Revision {
		return 0
	}
	return d.Row().Revision
}

// Diff yields the rows of some tables that differ between two Views, table by table in the order of keys. So the
// difference to the zero View lists the rows. Two states of logs have the same digest exactly if nothing differs in any
// of [Tables]. Equal rows are compared only by their hashes.
func Diff(was, is View, tables []*Table) iter.Seq[Difference] {
	return func(yield func(Difference) bool) {
		goOn := true
		for i := 0; goOn && i < len(tables); i++ {
			tables[i].diff(was.tables(), is.tables(), func(a, b *Row) bool {
				goOn = yield(Difference{tables[i], a, b})
				return goOn
			})
		}
	}
}

// ObjectTables returns the [Tables] that describe the cluster: all but those of notes and of bookkeeping.
func ObjectTables() []*Table {
	return slices.DeleteFunc(Tables(), func(t *Table) bool { return t.Owner == OwnerNote || t.Owner == OwnerBookkeeping })
}
