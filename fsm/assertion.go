package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"hash"
	"iter"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Limits of assertions. Each change is checked against all of them.
const (
	MaxAssertions       = 1000
	MaxAssertionClients = 100
	MaxAssertionPorts   = 100
	maxAssertionText    = 1024
)

// Assertion is a statement about who can connect to whom (ADR 174). The state does not interpret its ends and ports.
type Assertion struct {
	Ref      EndpointRef
	Set      *eventpb.AssertionSet // never write to it
	Revision log.Revision
}

// Stream returns the name of the assertion's stream.
func (a *Assertion) Stream() string { return "assertion/" + a.Ref.String() }

// Assertions yields every assertion, sorted by namespace and name.
func (v View) Assertions() iter.Seq[*Assertion] { return all(v.tables().assertions) }

// HasAssertions reports whether there is any.
func (v View) HasAssertions() bool { return tree(v.tables().assertions).Len() > 0 }

// Assertion finds an assertion.
func (v View) Assertion(ref EndpointRef) (*Assertion, bool) {
	return lookup(v.tables().assertions, ref.key())
}

var assertionTable = withRows(Table{
	Name:     "assertions",
	Kind:     "assertion",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindAssertionSet, log.KindAssertionDeleted},
	objects:  assertionObjects(),
	signedAs: "policies",
	hash: func(t *tables, h hash.Hash) {
		if tree(t.assertions).Len() > 0 { // so that older signatures stay valid
			h.Write(hashRows(t.assertions).Sum([]byte{2}))
		}
	},
}, manyRows[string, Assertion]{
	in:         func(t *tables) *table[string, Assertion] { return &t.assertions },
	writer:     func(w *writers) *tableWriter[string, Assertion] { return &w.assertion },
	digestName: "assertion",
	canon: func(b []byte, a *Assertion) []byte {
		set, _ := log.MarshalMessage(a.Set) // it was decoded before, so encoding cannot fail
		return append(appendUint(b, uint64(a.Revision)), set...)
	},
	record: func(_ *tables, a *Assertion) *eventpb.SnapshotRecord {
		pb := &eventpb.SnapshotAssertion{Set: a.Set, Revision: uint64(a.Revision)}
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Assertion{Assertion: pb}}
	},
	row:  func(a *Assertion) Row { return Row{Name: a.Ref.String(), Stream: a.Stream(), Revision: a.Revision} },
	text: func(a *Assertion, _ formatTime) string { return AssertionText(a.Set) },
})

// AssertionText returns the statement of an assertion, such as "only shop/api may reach shop/db at 5432".
func AssertionText(set *eventpb.AssertionSet) string {
	from, to := strings.Join(set.GetFrom(), ", "), set.GetTo()
	if len(set.GetPorts()) > 0 {
		to += " at " + strings.Join(set.GetPorts(), ", ")
	}
	switch {
	case set.GetExpect() == eventpb.AssertionSet_NEVER:
		return from + " must never reach " + to
	case set.GetExpect() == eventpb.AssertionSet_ALWAYS:
		return from + " must always reach " + to
	case from == "":
		return "nobody may reach " + to
	}
	return "only " + from + " may reach " + to
}

// NewAssertion checks an assertion as the log does. The error begins with the field.
func NewAssertion(set *eventpb.AssertionSet) (Assertion, error) {
	a := Assertion{Ref: EndpointRef{set.GetRef().GetNamespace(), set.GetRef().GetName()}, Set: set}
	isLong := func(text string) bool { return len(text) > maxAssertionText }
	switch expect := set.GetExpect(); {
	case expect < eventpb.AssertionSet_ONLY || expect > eventpb.AssertionSet_ALWAYS:
		return a, errors.New("expect: give only, never or always")
	case set.To == "":
		return a, errors.New("to: missing; name the servers")
	case len(set.From) == 0 && expect != eventpb.AssertionSet_ONLY:
		return a, errors.New("from: missing; name the clients")
	case slices.Contains(set.From, ""), slices.Contains(set.Ports, ""):
		return a, errors.New("from, ports: an item is empty; remove it")
	case len(set.Ports) == 0 && expect == eventpb.AssertionSet_ALWAYS:
		return a, errors.New("ports: missing; name those that must be open")
	case len(set.From) > MaxAssertionClients, len(set.Ports) > MaxAssertionPorts:
		return a, fmt.Errorf("from, ports: at most %d and %d items are allowed; use a selector, or several assertions",
			MaxAssertionClients, MaxAssertionPorts)
	case slices.ContainsFunc(slices.Concat(set.From, set.Ports, []string{set.To, set.Description}), isLong):
		return a, fmt.Errorf("from, to, ports, description: a text may have at most %d bytes", maxAssertionText)
	}
	return a, checkRef(a.Ref)
}

func (s *State) assertionSet(c *change, set *eventpb.AssertionSet) error {
	a, err := NewAssertion(set)
	if err != nil {
		return fmt.Errorf("assertion %.300s: %w", a.Ref, err)
	}
	if _, replaces := lookup(s.assertions, a.Ref.key()); !replaces && tree(s.assertions).Len() >= MaxAssertions {
		return fmt.Errorf("assertion %s: the cluster has %d already; delete one", a.Ref, MaxAssertions)
	}
	a.Revision = c.rev
	s.putAssertion(a)
	return nil
}

func (s *State) assertionDeleted(ref EndpointRef) error {
	if _, ok := lookup(s.assertions, ref.key()); !ok {
		return fmt.Errorf("assertion %.300s: does not exist; `varve get assertion` lists all", ref)
	}
	remove(s, s.assertions, &s.write.assertion, ref.key())
	return nil
}

func (s *State) putAssertion(a Assertion) { put(s, s.assertions, &s.write.assertion, a.Ref.key(), a) }

func assertionObjects() objects {
	restore := func(s *State, c *change, o *eventpb.Object) error {
		if o.Value == nil {
			return s.assertionDeleted(refIn(o.Stream))
		}
		return s.assertionSet(c, o.GetAssertion())
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, Assertion] { return t.assertions }, refKeyIn,
		func(_ *tables, a *Assertion) *eventpb.Object {
			return &eventpb.Object{Stream: a.Stream(), Value: &eventpb.Object_Assertion{Assertion: a.Set}}
		})
}

func (l *loader) assertion(pb *eventpb.SnapshotAssertion) error {
	a, err := NewAssertion(pb.GetSet())
	if err = cmp.Or(err, l.next(sectionAssertions, a.Ref.key())); err != nil {
		return err
	}
	a.Revision = log.Revision(pb.Revision)
	l.s.putAssertion(a)
	return l.revisions(pb.Revision)
}
