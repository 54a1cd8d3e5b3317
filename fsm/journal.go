package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// ChangeKind says in which table a row changed.
type ChangeKind uint8

// Kinds of changes.
const (
	ChangeNamespace ChangeKind = iota + 1
	ChangeNode
	ChangeIdentity
	ChangeEndpoint
	ChangePolicy
	ChangeName
	ChangeService
	ChangeBackend
	ChangeEdge
	ChangeAnnouncer
	ChangeCondition
	ChangeHostPort // the result of [View.HostFrontends] for one port of a node
	changeKinds
)

// Change names a row that an event added, changed or removed. Look it up in the Views
// before and after the event to see what changed.
type Change struct {
	Revision log.Revision
	Kind     ChangeKind

	policyKind policy.Kind
	identity   uint32
	namespace  string
	name       string
	within     string // the rest of the row's name
}

// Endpoint returns the row's name if it is an endpoint. If it is a DNS name, it returns the
// endpoint that asked for it.
func (c Change) Endpoint() EndpointRef { return EndpointRef{c.namespace, c.name} }

// Service returns the row's name if it is a service.
func (c Change) Service() ServiceRef { return ServiceRef{c.namespace, c.name} }

// Backend returns the row's name if it is a backend: its list and its address.
func (c Change) Backend() (BackendsRef, netip.Addr) {
	a, _ := netip.AddrFromSlice([]byte(c.within))
	return BackendsRef{c.namespace, c.name}, a
}

// Address returns the row's address if it is an [Announcer].
func (c Change) Address() netip.Addr {
	a, _ := netip.AddrFromSlice([]byte(c.within))
	return a
}

// HostPort returns the arguments for [View.HostFrontends] if the kind is ChangeHostPort.
func (c Change) HostPort() (node string, port uint16, protocol uint8) {
	var key [hostPortKeyLen]byte
	copy(key[:], c.within)
	return c.name, uint16(key[0])<<8 | uint16(key[1]), key[2]
}

// Policy returns the row's name if it is a policy.
func (c Change) Policy() policy.Ref {
	return policy.Ref{Kind: c.policyKind, Namespace: c.namespace, Name: c.name}
}

// Name returns the row's name if it is a namespace, a node, a [Condition] or a [VIPConfig].
func (c Change) Name() string { return c.name }

// Identity returns the row's number if it is an identity.
func (c Change) Identity() uint32 { return c.identity }

// Rows yields a Change for every row of a kind, as if all had just been added.
func (v View) Rows(kind ChangeKind) iter.Seq[Change] {
	t := v.tables()
	switch kind {
	case ChangeNamespace:
		return changesOf(t.namespaces, func(n *Namespace) Change { return Change{Kind: kind, name: n.Name} })
	case ChangeNode:
		return changesOf(t.nodes, func(n *Node) Change { return Change{Kind: kind, name: n.Name} })
	case ChangeIdentity:
		return changesOf(t.identities, func(i *Identity) Change { return Change{Kind: kind, identity: i.ID} })
	case ChangeEndpoint:
		return changesOf(t.endpoints, func(e *Endpoint) Change { return Change{Kind: kind, namespace: e.Ref.Namespace, name: e.Ref.Name} })
	case ChangePolicy:
		return changesOf(t.policies, func(p *Policy) Change {
			r := p.Policy.Ref
			return Change{Kind: kind, policyKind: r.Kind, namespace: r.Namespace, name: r.Name}
		})
	case ChangeName:
		return changesOf(t.names, func(n *Name) Change {
			return Change{Kind: kind, namespace: n.Endpoint.Namespace, name: n.Endpoint.Name, within: n.Name}
		})
	case ChangeService:
		return changesOf(t.services, func(x *Service) Change { return Change{Kind: kind, namespace: x.Ref.Namespace, name: x.Ref.Name} })
	case ChangeBackend:
		return changesOf(t.backends, func(b *Backend) Change {
			return Change{Kind: kind, namespace: b.List.Namespace, name: b.List.Name, within: string(b.Addr.AsSlice())}
		})
	case ChangeEdge:
		return changesOf(t.edge, func(o *VIPConfig) Change { return Change{Kind: kind, name: o.String()} })
	case ChangeAnnouncer:
		return changesOf(t.announcers, func(a *Announcer) Change { return Change{Kind: kind, within: addressKey(a.Addr)} })
	case ChangeCondition:
		return changesOf(t.conditions, func(x *Condition) Change { return Change{Kind: kind, name: x.Node} })
	case ChangeHostPort:
		return t.hostPortRows
	}
	panic(fmt.Sprintf("View.Rows does not know kind %d", kind))
}

func changesOf[K cmp.Ordered, T any](t table[K, T], name func(*T) Change) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for row := range all(t) {
			if !yield(name(row)) {
				return
			}
		}
	}
}

// journalChanges is how many changes a State remembers at least. A reader that keeps up
// never needs as many. They take at most 1 MiB.
const journalChanges = 8192

// journal remembers the newest changes of rows. It is not part of the replicated state, so digests and snapshots do not
// include it.
//
//	older  [ old ........ ]  changes  [ ...... new ]
//	         ^ all with Revision > after          ^ Views end here
//
// Only the State appends. It never overwrites what a View can see of the slices.
type journal struct {
	// lineage identifies the State. Revisions of another State cannot be compared.
	lineage *lineage
	// now is the revision that new changes get. It is 0 before the first event, so that
	// loading a snapshot counts as no change.
	now   log.Revision
	after log.Revision
	// changes has up to journalChanges entries. When it is full, it becomes older, and the
	// previous older is forgotten.
	older, changes []Change
	noted          uint64 // number of all changes, including forgotten ones
	// notedOf counts by kind, also what was loaded.
	notedOf [changeKinds]uint64
	// olderSeen and seen say whether a View shares older and changes.
	olderSeen, seen bool

	// drafting says that the State is a Draft. Its changes are not in the log; they go to
	// drafted, with revision 0.
	drafting bool
	drafted  []Change
}

type lineage struct{ _ byte }

func newJournal() journal { return journal{lineage: new(lineage)} }

// begin must be called before an event changes rows.
func (j *journal) begin(now log.Revision) {
	if j.now == 0 {
		j.after = now - 1
	}
	j.now = now
}

func (j *journal) note(c Change) {
	if j.drafting {
		j.drafted = append(j.drafted, c)
		return
	}
	j.notedOf[c.Kind]++
	if j.now == 0 {
		return
	}
	c.Revision = j.now
	j.noted++
	if len(j.changes) == journalChanges {
		forgotten := j.older
		if n := len(forgotten); n > 0 {
			j.after = max(j.after, forgotten[n-1].Revision)
		}
		if j.olderSeen || forgotten == nil {
			forgotten = make([]Change, 0, journalChanges)
		}
		j.older, j.changes = j.changes, forgotten[:0]
		j.olderSeen, j.seen = j.seen, false
	}
	j.changes = append(j.changes, c)
}

// viewTaken must be called before a View is taken.
func (j *journal) viewTaken() { j.olderSeen, j.seen = true, true }

// ChangesSince lists the rows that events after old's revision have changed. It includes
// derived rows: new labels of a namespace also change its endpoints and identities. It may
// list a row several times, or one that is equal again in the end. It does not list
// identities of which only Refs changed, or nodes of which only the counters changed
// (JournalSeq, DNSSeq, NextEndpointID). The list is sorted by revision, with the changes
// of Drafts at the end. Do not write to it.
//
// It returns false if the journal cannot tell: old belongs to another State (from before a
// restart, or from another node's snapshot), is newer than v, is too old, or lacks a
// Correction that v has. Then compare the Views as a whole.
func (v View) ChangesSince(old View) ([]Change, bool) { return v.ChangesAfter(old.Position()) }

// ChangesAfter is ChangesSince for the View that had a Position.
func (v View) ChangesAfter(from Position) ([]Change, bool) {
	to := v.tables()
	changes, ok := to.changesSince(&from)
	if !ok || len(from.drafted)+len(to.drafted) == 0 {
		return changes, ok
	}
	return slices.Concat(changes, from.drafted, to.drafted), true
}

// MayDiffer reports whether rows of some kinds may have changed since old.
func (v View) MayDiffer(old View, kinds ...ChangeKind) bool {
	changes, ok := v.ChangesSince(old)
	return !ok || slices.ContainsFunc(changes, func(c Change) bool { return slices.Contains(kinds, c.Kind) })
}

// changesSince is ChangesSince without the changes of Drafts.
func (to *tables) changesSince(from *Position) ([]Change, bool) {
	if to.lineage == nil || to.lineage != from.lineage || from.revision > to.revision {
		return nil, false
	}
	if from.revision == to.revision {
		return nil, true
	}
	if from.revision < to.after {
		return nil, false
	}
	changes := changesAfter(to.changes, from.revision)
	if len(changes) < len(to.changes) {
		return changes, true
	}
	return slices.Concat(changesAfter(to.older, from.revision), changes), true
}

// changesAfter returns the changes after a revision.
func changesAfter(changes []Change, than log.Revision) []Change {
	first := len(changes)
	for first > 0 && changes[first-1].Revision > than {
		first--
	}
	return changes[first:]
}

// Cost returns how many rows events have changed since the State was made, derived rows
// included. The time of a replay is proportional to it, not to the number of events: one
// event may change every endpoint of a namespace. A State that was read from a snapshot, or
// resumed, begins at 0.
func (v View) Cost() uint64 { return v.tables().noted }
