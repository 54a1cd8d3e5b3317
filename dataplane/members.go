package dataplane

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
)

// maxMembers is how many backends of a set a node asks for a connection: MEMBERS_MOST in bpf/include/tunnel/direct_search.h.
const maxMembers = 511

// membersRow returns the value of a set in the map members. The backends that Maglev cannot find come first.
func (s *slotSet) membersRow() string {
	const addrBytes = 16
	keys := slices.SortedFunc(maps.Keys(s.members), func(a, b string) int {
		return cmp.Or(cmp.Compare(s.members[b][0], s.members[a][0]), cmp.Compare(a, b))
	})
	keys = keys[:min(len(keys), maxMembers)]
	row := make([]byte, addrBytes*(1+maxMembers))
	binary.LittleEndian.PutUint64(row, uint64(len(keys)))
	for i, k := range keys {
		copy(row[addrBytes*(1+i):], k[setBytes:setBytes+addrBytes])
	}
	return string(row)
}

// updateMembers updates the rows of the changed sets with direct server return.
func (w *writer) updateMembers(changed map[string]string, frontends bool) error {
	x := w.maglev
	if x.members == nil {
		return nil
	}
	if frontends {
		x.direct, changed = w.followSets(x.direct, changed, false)
	}
	var gone []string
	for set := range changed {
		if s := w.have.slotTables[set]; s == nil || !x.direct[set] {
			gone = append(gone, set)
		} else if _, err := x.members.Put([]string{set}, []string{s.membersRow()}); err != nil {
			return err
		}
	}
	return x.members.Delete(gone)
}
