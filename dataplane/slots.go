package dataplane

import (
	"encoding/binary"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// backendsIndex is the index of the map of backends in the plain maps.
var backendsIndex = slices.Index(projections.PlainMaps(), projections.BackendMap)

// slotTables computes the maps from which the programs choose a backend for a new connection.
// Both follow from the rows of the map of backends:
//
//	sets:  set -> number of backends in its lowest tier
//	slots: (set, index below that number) -> one of these backends
//
// Adding or removing one backend changes only two rows, however many there are.
type slotTables map[string]*slotSet // key: the first bytes of a backend's key, which identify its set

type slotSet struct {
	members map[string]string // rows of the map of backends
	tiers   map[byte]int      // number of members in each tier
	tier    byte              // the lowest tier that has members
	slots   []string          // members of that tier
	at      map[string]int    // their indexes in slots
}

const (
	setBytes  = 8
	slotBytes = 18 // the part of a backend's key after its set, which a slot also contains
)

// slotEdit contains the rows of both maps that may have changed. An empty value means that
// the row is removed.
type slotEdit struct{ sets, slots map[string]string }

func (e slotEdit) put(set string, i int, key, value string) {
	var row [24]byte
	copy(row[:], key[setBytes:setBytes+slotBytes])
	row[slotBytes] = value[1] // abi.BackendValue.Flags
	e.slots[slotKey(set, i)] = string(row[:])
}

func slotKey(set string, i int) string {
	return string(append(binary.LittleEndian.AppendUint32([]byte(set), uint32(i)), 0, 0, 0, 0))
}

// update processes new, changed and removed rows of the map of backends.
func (d slotTables) update(keys, values, gone []string) slotEdit {
	e := slotEdit{map[string]string{}, map[string]string{}}
	touched := map[string][]string{}
	for i, k := range keys {
		s := d[k[:setBytes]]
		if s == nil {
			s = &slotSet{members: map[string]string{}, tiers: map[byte]int{}, at: map[string]int{}, tier: abi.TierKept}
			d[k[:setBytes]] = s
		}
		s.forget(k)
		s.members[k] = values[i]
		s.tiers[values[i][0]]++
		touched[k[:setBytes]] = append(touched[k[:setBytes]], k)
	}
	for _, k := range gone {
		if s := d[k[:setBytes]]; s != nil {
			s.forget(k)
			touched[k[:setBytes]] = append(touched[k[:setBytes]], k)
		}
	}
	for set, keys := range touched {
		s := d[set]
		s.updateSlots(set, keys, e)
		if len(s.members) == 0 {
			delete(d, set)
		}
	}
	return e
}

func (s *slotSet) forget(key string) {
	if was, ok := s.members[key]; ok {
		delete(s.members, key)
		if s.tiers[was[0]]--; s.tiers[was[0]] == 0 {
			delete(s.tiers, was[0])
		}
	}
}

// updateSlots updates the slots after some members have changed.
func (s *slotSet) updateSlots(set string, changed []string, e slotEdit) {
	lowest := abi.TierKept
	for tier := range s.tiers {
		lowest = min(lowest, tier)
	}
	most := len(s.slots) // slots from here on have no rows
	if lowest != s.tier {
		s.tier, s.slots = lowest, nil
		clear(s.at)
		changed = nil
		if lowest != abi.TierKept {
			for k, v := range s.members {
				if v[0] == lowest {
					changed = append(changed, k)
				}
			}
			slices.Sort(changed)
		}
	}
	var other []int // slots with another backend, or with other flags
	for _, k := range changed {
		v, ok := s.members[k]
		i, had := s.at[k]
		switch in := ok && v[0] == s.tier && s.tier != abi.TierKept; {
		case in && !had:
			i = len(s.slots)
			s.slots, s.at[k] = append(s.slots, k), i
			most = max(most, len(s.slots))
		case !in && had: // the last slot moves here; that backend may be removed in a later round
			end := len(s.slots) - 1
			s.slots[i], s.at[s.slots[end]] = s.slots[end], i
			s.slots = s.slots[:end]
			delete(s.at, k)
		case !in:
			continue
		}
		other = append(other, i)
	}
	for _, i := range other {
		if i < len(s.slots) {
			e.put(set, i, s.slots[i], s.members[s.slots[i]])
		}
	}
	for i := len(s.slots); i < most; i++ {
		e.slots[slotKey(set, i)] = ""
	}
	e.sets[set] = ""
	if n := len(s.slots); n > 0 {
		e.sets[set] = string(append(binary.LittleEndian.AppendUint32(nil, uint32(n)), s.tier, 0, 0, 0))
	}
}

// updateSlots makes new connections use the backends as they are after c. A set with backends is
// never empty meanwhile. It returns the sets that may have changed.
func (w *writer) updateSlots(c *change) (sets map[string]string, err error) {
	var e slotEdit
	if d := &c.plain[backendsIndex]; w.have.slotTables != nil {
		e = w.have.slotTables.update(d.keys, d.values, d.gone)
	} else {
		w.have.slotTables = slotTables{}
		rows := w.have.plain[backendsIndex]
		keys, values := make([]string, 0, len(rows)), make([]string, 0, len(rows))
		gone := make(map[string]struct{}, len(d.gone))
		for _, k := range d.gone {
			gone[k] = struct{}{}
		}
		for k := range rows {
			if _, goes := gone[k]; !goes {
				keys = append(keys, k)
			}
		}
		slices.Sort(keys)
		for _, k := range keys {
			values = append(values, rows[k])
		}
		e = w.have.slotTables.update(keys, values, nil)
		for k := range w.have.sets {
			e.sets[k] = e.sets[k]
		}
		for k := range w.have.slots {
			e.slots[k] = e.slots[k]
		}
	}
	w.have.notePassedOver(e.sets)
	if err := putEdited(w, w.Slots, w.have.slots, e.slots); err != nil {
		return nil, err
	}
	if err := putEdited(w, w.Sets, w.have.sets, e.sets); err != nil {
		return nil, err
	}
	if err := removeEdited(w, w.Sets, w.have.sets, e.sets); err != nil {
		return nil, err
	}
	return e.sets, removeEdited(w, w.Slots, w.have.slots, e.slots)
}

// passesOver reports whether UDP conversations leave a backend of a tier, if the lowest tier of its set is best. It
// agrees with keeps_datagrams in bpf/include/nat/service.h.
func passesOver(tier, best uint8) bool { return tier >= abi.TierSilent && tier > best }

// notePassedOver records the backends of some sets that connected UDP sockets must leave.
func (r *rows) notePassedOver(sets map[string]string) {
	for set := range sets {
		s := r.slotTables[set]
		if s == nil || len(s.tiers) < 2 {
			continue
		}
		for k, v := range s.members {
			if b := backendOf(k); b.Protocol == unix.IPPROTO_UDP && passesOver(v[0], s.tier) {
				if r.passedOver == nil {
					r.passedOver = map[abi.BackendKey]bool{}
				}
				r.passedOver[b] = true
			}
		}
	}
}

func putEdited(w *writer, m Map[string, string], have, edited map[string]string) error {
	var keys, values []string
	for k, v := range edited {
		if v != "" && have[k] != v {
			keys, values = append(keys, k), append(values, v)
		}
	}
	return putRows(w, m, have, keys, values)
}

func removeEdited(w *writer, m Map[string, string], have, edited map[string]string) error {
	var keys []string
	for k, v := range edited {
		if _, there := have[k]; there && v == "" {
			keys = append(keys, k)
		}
	}
	return removeRows(w, m, have, keys)
}
