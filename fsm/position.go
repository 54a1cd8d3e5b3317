package fsm

import (
	"slices"

	"github.com/varve-net/varve/log"
)

// Position is the place of a View in the journal of its State. Unlike the View, it keeps no rows in memory. The zero
// Position belongs to no State.
type Position struct {
	lineage  *lineage
	revision log.Revision
	notedOf  [changeKinds]uint64
	drafted  []Change
}

// Position returns the View's place in its journal.
func (v View) Position() Position {
	t := v.tables()
	return Position{t.lineage, t.revision, t.notedOf, t.drafted}
}

// SameRows reports whether the rows of some kinds are certainly those at a Position. It takes constant time, however many
// other rows have changed. It ignores the same fields as [View.ChangesSince].
func (v View) SameRows(at Position, kinds ...ChangeKind) bool {
	t := v.tables()
	concerns := func(c Change) bool { return slices.Contains(kinds, c.Kind) }
	differs := func(kind ChangeKind) bool { return t.notedOf[kind] != at.notedOf[kind] }
	drafted := slices.ContainsFunc(t.drafted, concerns) || slices.ContainsFunc(at.drafted, concerns)
	return t.lineage == at.lineage && !drafted && !slices.ContainsFunc(kinds, differs)
}

// Sizes has the numbers of rows in the large tables, also those of other clusters.
type Sizes struct{ Endpoints, Identities, RemoteIdentities, Policies, HostPorts, Announcers int }

// Sizes reads no rows.
func (v View) Sizes() Sizes {
	t := v.tables()
	return Sizes{
		Endpoints:        tree(t.endpoints).Len(),
		Identities:       tree(t.identities).Len(),
		RemoteIdentities: t.remoteIdentities,
		Policies:         tree(t.policies).Len(),
		HostPorts:        tree(t.hostPorts).Len(),
		Announcers:       tree(t.announcers).Len(),
	}
}

// Len returns the number of rows in all tables, except those for bookkeeping. It reads no large table.
func (v View) Len() (rows int) {
	for _, table := range tableList {
		if table.Owner != OwnerBookkeeping {
			rows += table.Len(v)
		}
	}
	return rows
}
