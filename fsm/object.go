package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// objects describes the part of a table's rows that people apply. Restore and revert follow from it (ADR 96).
type objects struct {
	// all yields the object of each row, or nil for a row that has none.
	all func(*tables) iter.Seq[*eventpb.Object]
	// find returns the object of a stream, or nil.
	find func(t *tables, stream string) *eventpb.Object
	// restore sets an object, or deletes it if it has no value. It may keep and change o, and may fail half way.
	restore func(s *State, c *change, o *eventpb.Object) error
	// late says that restore checks an object against those of other tables, so these must come first.
	late bool
	// check, if not nil, is called for each object that was set, when all objects are restored.
	check func(t *tables, c *change, o *eventpb.Object) error
}

// Objects yields all that people have applied, table by table. Never write to an object's value.
func (v View) Objects() iter.Seq[*eventpb.Object] {
	return func(yield func(*eventpb.Object) bool) {
		for _, table := range tableList {
			if !table.HasObjects() {
				continue
			}
			for o := range table.objects.all(v.tables()) {
				if o != nil && !yield(v.tables().completed(o, table)) {
					return
				}
			}
		}
	}
}

// Object finds one of the [View.Objects]. It returns nil if there is none.
func (v View) Object(kind, stream string) *eventpb.Object {
	table, err := tableOfObject(kind)
	if err != nil {
		return nil
	}
	return v.tables().object(table, stream)
}

func (t *tables) object(table *Table, stream string) *eventpb.Object {
	return t.completed(table.objects.find(t, stream), table)
}

// completed adds to an object what its own table does not have. o may be nil.
func (t *tables) completed(o *eventpb.Object, table *Table) *eventpb.Object {
	if o != nil {
		o.Kind = table.Kind
		o.Sets = t.setsOf(o.Stream)
	}
	return o
}

// ObjectDigest returns the digest of an object's value and sets. It is empty if o is nil or has no value.
func ObjectDigest(o *eventpb.Object) []byte {
	if o.GetValue() == nil {
		return nil
	}
	sum := log.RowHash("object", nil, encodeObject(&eventpb.Object{Value: o.Value, Sets: o.Sets}))
	return sum[:]
}

func encodeObject(o *eventpb.Object) []byte {
	b, _ := log.MarshalMessage(o) // its parts were decoded before, so encoding cannot fail
	return b
}

func tableOfObject(kind string) (*Table, error) {
	i := slices.IndexFunc(tableList, func(t *Table) bool { return t.Kind == kind && t.HasObjects() })
	if i < 0 {
		return nil, fmt.Errorf("kind: people apply no %.80q", kind)
	}
	return tableList[i], nil
}

// objectsIn completes the description of a table whose rows have objects. object returns nil for a row without one.
func objectsIn[T any](
	d objects, in func(*tables) table[string, T], key func(stream string) string, object func(*tables, *T) *eventpb.Object,
) objects {
	d.all = func(t *tables) iter.Seq[*eventpb.Object] {
		return func(yield func(*eventpb.Object) bool) {
			for row := range all(in(t)) {
				if !yield(object(t, row)) {
					return
				}
			}
		}
	}
	d.find = func(t *tables, stream string) *eventpb.Object {
		if row, ok := lookup(in(t), key(stream)); ok {
			if o := object(t, row); o.GetStream() == stream {
				return o
			}
		}
		return nil
	}
	return d
}

// nameIn returns what follows the kind in a stream.
func nameIn(stream string) string {
	_, name, _ := strings.Cut(stream, "/")
	return name
}

// refIn returns the name in a stream of the form KIND/NAMESPACE/NAME.
func refIn(stream string) EndpointRef { return ParseEndpointRef(nameIn(stream)) }

func refKeyIn(stream string) string { return refIn(stream).key() }

// objectsRestored sets and deletes the staged objects and those of the event: all, or none.
func (s *State) objectsRestored(c *change, r *eventpb.ObjectsRestored) error {
	parts, err := s.stagedParts(c, &eventpb.SnapshotRestored{Restore: r.Restore, Parts: r.Parts, Digest: r.Digest, Source: r.Source})
	if err != nil {
		return fmt.Errorf("restore %.80s: %w", r.Restore, err)
	}
	c.applying = r.Applied != nil
	if c.applying {
		if err := cmp.Or(CheckSetName(r.Applied.Set), CheckCommit(r.Applied.Commit)); err != nil {
			return fmt.Errorf("applied: %w", err)
		}
		if len(r.Applied.Replaces) > 0 && !c.folded && !bytes.Equal(r.Applied.Replaces, s.setDigest(r.Applied.Set)) {
			return fmt.Errorf("the set %s has changed in the meantime, as by another apply; run the command again", r.Applied.Set)
		}
	}
	var list []*eventpb.Object
	for _, p := range parts {
		if len(p.set.Objects) == 0 {
			return fmt.Errorf("restore %s: part %d has no objects", r.Restore, p.set.Part)
		}
		list = append(list, p.set.Objects...)
	}
	steps, err := s.restoreSteps(c, append(list, r.Objects...))
	if err != nil {
		return err
	}
	var before View
	if !c.folded {
		before = s.View()
	}
	err = s.restoreObjects(c, steps)
	if err == nil && s.guardsGroups(c) {
		err = s.checkDeletionsSince(before)
	}
	if err != nil {
		if !c.folded {
			s.rewind(before)
		}
		return err
	}
	s.unstage()
	return nil
}

// restoreStep is an object of a restore, with its table.
type restoreStep struct {
	*eventpb.Object
	table *Table
	// onlySets says that the value stays. Its row keeps its revision then, so that audits do not blame this event.
	onlySets bool
}

// rank orders the steps: deletions make room first.
func (x restoreStep) rank() int {
	switch {
	case x.table.objects.late:
		return 2
	case x.Value != nil:
		return 1
	}
	return 0
}

// restoreSteps checks that no object has changed since the restore was planned, and puts the objects in order.
func (s *State) restoreSteps(c *change, list []*eventpb.Object) ([]restoreStep, error) {
	var steps []restoreStep
	for i, o := range list {
		table, err := tableOfObject(o.GetKind())
		if err != nil {
			return nil, fmt.Errorf("objects[%d]: %w", i, err)
		}
		if i > 0 && list[i-1].Stream >= o.Stream {
			return nil, fmt.Errorf("%.300s: it is out of order, or given twice", o.Stream)
		}
		if o.CreatedRevision >= uint64(c.rev) {
			return nil, fmt.Errorf("%.300s: created_revision: %d is not in the past", o.Stream, o.CreatedRevision)
		}
		if err := checkSets(o); err != nil {
			return nil, fmt.Errorf("%.300s: %w", o.Stream, err)
		}
		// An Excerpt may lack the object.
		now := s.object(table, o.Stream)
		if !c.folded && !bytes.Equal(ObjectDigest(now), o.Replaces) {
			return nil, fmt.Errorf("%.300s: it has changed in the meantime; run the command again", o.Stream)
		}
		if now != nil || o.Value != nil {
			steps = append(steps, restoreStep{o, table, changesOnlySets(now, o)})
		}
	}
	slices.SortStableFunc(steps, func(a, b restoreStep) int { return cmp.Compare(a.rank(), b.rank()) })
	return steps, nil
}

// KeepsValue reports whether an object of a restore would leave its row as it is.
func (v View) KeepsValue(o *eventpb.Object) bool {
	now := v.Object(o.Kind, o.Stream)
	return changesOnlySets(now, o) || (now == nil && o.Value == nil)
}

// StagedObjects returns those of the restore that is under way. Never write to them.
func (v View) StagedObjects() (objects []*eventpb.Object) {
	for p := range all(v.tables().parts) {
		objects = append(objects, p.set.Objects...)
	}
	return objects
}

func changesOnlySets(now, next *eventpb.Object) bool {
	if now == nil || slices.Equal(now.Sets, next.Sets) || cmp.Or(next.CreatedRevision, now.CreatedRevision) != now.CreatedRevision {
		return false
	}
	return bytes.Equal(encodeObject(&eventpb.Object{Value: now.Value}), encodeObject(&eventpb.Object{Value: next.Value}))
}

// restoreObjects leaves the state half changed if it fails.
func (s *State) restoreObjects(c *change, steps []restoreStep) error {
	for _, x := range steps {
		s.setMembership(x.Stream, x.Sets)
	}
	steps = slices.DeleteFunc(steps, func(x restoreStep) bool { return x.onlySets })
	for _, x := range steps {
		s.reserveNamed(c, x.GetService().GetSet(), 1)
	}
	c.restoring = true
	s.resolveLater = true
	defer func() {
		s.resolveLater = false
		s.resolveAgain(anyPeer)
	}()
	for _, x := range steps {
		s.reserveNamed(c, x.GetService().GetSet(), -1)
		own := new(eventpb.Object) // Views share the staged parts
		err := own.UnmarshalVT(encodeObject(x.Object))
		if err == nil {
			err = x.table.objects.restore(s, c, own)
		}
		if err == nil && (x.Value == nil) != (x.table.objects.find(&s.tables, x.Stream) == nil) {
			err = errWrongValue
		}
		if err != nil {
			return fmt.Errorf("%.300s: %w", x.Stream, err)
		}
	}
	c.restoring = false
	if c.reallocate {
		s.reallocateAll(c)
	}
	for _, x := range steps {
		if check := x.table.objects.check; check != nil && x.Value != nil && !c.folded {
			if err := check(&s.tables, c, x.Object); err != nil {
				return fmt.Errorf("%.300s: %w", x.Stream, err)
			}
		}
	}
	return nil
}

// ObjectEvents returns the events that restore r.Objects, in the order in which they must be appended. If the objects
// have more than partBytes, the first events stage them in parts. The last event is r, which ObjectEvents completes.
func ObjectEvents(r *eventpb.ObjectsRestored, partBytes int) []*eventpb.Event {
	b := partBuilder{restore: r.Restore, maxBytes: partBytes}
	var staged log.Digest
	if r.SizeVT() > partBytes {
		for _, o := range r.Objects {
			encoded := encodeObject(o)
			hash := stagedObject(encoded)
			p := b.partFor(len(encoded), hash)
			p.Objects = append(p.Objects, o)
			staged.Add(hash)
		}
		b.end()
		for _, e := range b.events {
			e.GetSnapshotStaged().Set = r.Applied.GetSet()
		}
		r.Objects = nil
	}
	sum := staged.Sum()
	r.Parts, r.Digest = uint32(len(b.events)), sum[:]
	return append(b.events, &eventpb.Event{Payload: &eventpb.Event_ObjectsRestored{ObjectsRestored: r}})
}

func stagedObject(encoded []byte) log.Hash { return log.RowHash("staged object", nil, encoded) }
