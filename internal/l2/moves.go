package l2

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// moves has the last move of each address of the cluster.
type moves struct {
	seen   fsm.Position
	byAddr map[netip.Addr]*fsm.Announcer
	sorted []*fsm.Announcer // the oldest first
	taken  int              // how many of them have taken an address from a node
	// gone has addresses without a row, for which a stale node may still answer.
	gone []*fsm.Announcer
}

func byAge(x, y *fsm.Announcer) int {
	return cmp.Or(cmp.Compare(x.Revision, y.Revision), x.Addr.Compare(y.Addr))
}

func (m *moves) follow(view fsm.View) {
	seen := m.seen
	m.seen = view.Position()
	if view.SameRows(seen, fsm.ChangeAnnouncer, fsm.ChangeCondition) {
		return
	}
	changes, known := view.ChangesAfter(seen)
	if !known {
		*m = moves{seen: m.seen, byAddr: map[netip.Addr]*fsm.Announcer{}}
		changes = slices.Collect(view.Rows(fsm.ChangeAnnouncer))
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeAnnouncer {
			m.update(view, c.Address())
		}
	}
	m.gone = nil
	for found := range view.Conditions() {
		for _, prefix := range found.Stale {
			if m.byAddr[prefix.Addr()] == nil && prefix.IsSingleIP() {
				m.gone = append(m.gone, &fsm.Announcer{Addr: prefix.Addr(), Previous: found.Node, Revision: found.Revision})
			}
		}
	}
	slices.SortFunc(m.gone, byAge)
}

func (m *moves) update(view fsm.View, addr netip.Addr) {
	if old := m.byAddr[addr]; old != nil {
		i, _ := slices.BinarySearchFunc(m.sorted, old, byAge)
		m.sorted = slices.Delete(m.sorted, i, i+1)
		delete(m.byAddr, addr)
		m.taken -= min(len(old.Previous), 1)
	}
	if row, ok := view.Announcer(addr); ok {
		i, _ := slices.BinarySearchFunc(m.sorted, row, byAge)
		m.sorted, m.byAddr[addr] = slices.Insert(m.sorted, i, row), row
		m.taken += min(len(row.Previous), 1)
	}
}

// after returns the moves after a revision, the oldest first.
func (m *moves) after(revision log.Revision) []*fsm.Announcer {
	newer := func(all []*fsm.Announcer) []*fsm.Announcer {
		i := len(all)
		for i > 0 && all[i-1].Revision > revision {
			i--
		}
		return all[i:]
	}
	all := slices.Concat(newer(m.sorted), newer(m.gone))
	slices.SortFunc(all, byAge)
	return all
}

// newest returns the revision of the last move; 0 if there is none.
func (m *moves) newest() (revision log.Revision) {
	for _, all := range [][]*fsm.Announcer{m.sorted, m.gone} {
		if len(all) > 0 {
			revision = max(revision, all[len(all)-1].Revision)
		}
	}
	return revision
}

// anyLoss reports whether some node has lost an address.
func (m *moves) anyLoss() bool { return m.taken > 0 || len(m.gone) > 0 }
