package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// member is a row: it says in which sets an object is (ADR 139). It exists only as long as its object does.
type member struct {
	stream string
	sets   []string // sorted, at least one
}

var memberTable = withRows(Table{
	Name:     "members of sets",
	Kind:     "member",
	Owner:    OwnerDerived,
	signedAs: "restore",
	hash: func(t *tables, h hash.Hash) {
		if tree(t.members).Len() > 0 { // so that older signatures stay valid
			h.Write(hashRows(t.members).Sum([]byte{1}))
		}
	},
}, manyRows[string, member]{
	in:         func(t *tables) *table[string, member] { return &t.members },
	writer:     func(w *writers) *tableWriter[string, member] { return &w.member },
	digestName: "member",
	canon:      canonMember,
	record: func(_ *tables, x *member) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Member{Member: &eventpb.SnapshotMember{Stream: x.stream, Sets: x.sets}}}
	},
	row:  func(x *member) Row { return Row{Name: x.stream} },
	text: func(x *member, _ formatTime) string { return "in the set " + strings.Join(x.sets, ", ") },
})

func canonMember(b []byte, x *member) []byte {
	b = appendString(b, x.stream)
	for _, set := range x.sets {
		b = appendString(b, set)
	}
	return b
}

func (l *loader) member(pb *eventpb.SnapshotMember) error {
	if pb.GetStream() == "" || len(pb.GetSets()) == 0 {
		return errors.New("it needs a stream and a set")
	}
	if err := CheckAll(pb.Sets); err != nil {
		return err
	}
	if err := l.next(sectionMembers, pb.Stream); err != nil {
		return err
	}
	l.s.setMembership(pb.Stream, pb.Sets)
	return nil
}

// setsOf returns the sets that have the object of a stream. Never write to the result.
func (t *tables) setsOf(stream string) []string {
	if x, ok := lookup(t.members, stream); ok {
		return x.sets
	}
	return nil
}

// SetDigest returns the digest of the objects in a set, for [eventpb.Applied].
func (v View) SetDigest(set string) []byte { return v.tables().setDigest(set) }

func (t *tables) setDigest(set string) []byte {
	sum := sha256.New()
	for x := range all(t.members) {
		if !slices.Contains(x.sets, set) {
			continue
		}
		sum.Write(appendString(nil, x.stream))
		for _, table := range tableList {
			if table.HasObjects() {
				sum.Write(ObjectDigest(writtenPart(table.objects.find(t, x.stream))))
			}
		}
	}
	return sum.Sum(nil)
}

// writtenPart leaves out the addresses that a Service gets by itself. o may be nil.
func writtenPart(o *eventpb.Object) *eventpb.Object {
	if o.GetService() == nil {
		return o
	}
	return &eventpb.Object{Value: &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: o.GetService().Set}}}
}

func (s *State) setMembership(stream string, sets []string) {
	switch {
	case slices.Equal(sets, s.setsOf(stream)):
	case len(sets) == 0:
		remove(s, s.members, &s.write.member, stream)
	default:
		put(s, s.members, &s.write.member, stream, member{stream, slices.Clone(sets)})
	}
}

// checkSets checks the sets of an object in an event.
func checkSets(o *eventpb.Object) error {
	if o.Value == nil && len(o.Sets) > 0 {
		return errors.New("sets: a deleted object is in no set")
	}
	if err := CheckAll(o.Sets); err != nil {
		return fmt.Errorf("sets: %w", err)
	}
	return nil
}

// endMembership removes an object from its sets if an event has deleted it. So an object that somebody creates under
// the same name later is in no set.
func (s *State) endMembership(stream string) {
	if s.setsOf(stream) == nil {
		return
	}
	has := func(t *Table) bool { return t.HasObjects() && t.objects.find(&s.tables, stream) != nil }
	if !slices.ContainsFunc(tableList, has) {
		s.setMembership(stream, nil)
	}
}
