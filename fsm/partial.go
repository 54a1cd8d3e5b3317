package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log"
)

// Partial computes the state of a few namespaces from a snapshot and the records after it (ADR 118). It applies only the
// records that may concern them, so it is much faster than a replay.
//
// Its Views have the endpoints, identities, workloads, DNS names and policies of these namespaces as the whole state has
// them, and also nodes, notes, other clusters and cluster-wide policies. But an identity that was allocated after the
// snapshot has another number; see [Partial.Renumber]. Nobody may rely on other rows, on the journal sequence numbers of
// nodes, or on the digest.
//
// Each error means that only a replay can tell. Load and Add may run at the same time, but no other two calls.
type Partial struct {
	namespaces []string
	after      log.Revision // of the snapshot
	views      []View       // ascending; the first is that of the snapshot

	records [][]partialRecord // in blocks of partialBlock
	added   int
	kept    int               // records that concern the namespaces
	groupNS *int64            // the stamp of the last of these, until another one has come
	nodes   map[string]string // each name only once
}

// partialRecord is what a Partial needs of a record.
type partialRecord struct {
	event           []byte // nil unless it concerns the namespaces, or ends the atomic group of such an event
	concerns        bool
	createdOn       string // the node, if it creates an endpoint there
	stampNS, timeNS int64
	chain           log.Hash
	outcome         log.Outcome
}

// partialBlock is also the distance between the Views that a Partial keeps.
const partialBlock = 2048

// NewPartial returns a Partial for the snapshot of a revision. Revision 0 needs no Load.
func NewPartial(cluster string, namespaces []string, after log.Revision) *Partial {
	return &Partial{namespaces: namespaces, after: after, views: []View{New(cluster).View()}, nodes: map[string]string{}}
}

// Load reads the snapshot, and checks its checksums and the digest of all its rows. The other checks of [ReadSnapshot]
// cover only the rows that it keeps. The caller must check that the result is of the right cluster, revision and chain.
func (p *Partial) Load(r io.Reader) (View, error) {
	sr := newSnapshotReader(r, 1<<16)
	sr.others = &otherRows{namespaces: p.namespaces}
	s, err := sr.state()
	if err != nil {
		return View{}, err
	}
	p.views[0] = s.View()
	return p.views[0], s.checkPartial()
}

// checkPartial fails if policies depend on the endpoints of other namespaces.
func (s *State) checkPartial() error {
	if _, ok := lookup(s.lists, selectedList(apiService).key()); ok {
		return errors.New("the API servers are selected among endpoints")
	}
	return nil
}

// Last returns the revision of the last record that was added.
func (p *Partial) Last() log.Revision { return p.after + log.Revision(p.added) }

// Add adds the next record.
func (p *Partial) Add(r log.Record) error {
	if r.Revision != p.Last()+1 {
		return fmt.Errorf("revision %d follows %d", r.Revision, p.Last())
	}
	e := peekEnvelope(r.Event)
	x := partialRecord{stampNS: e.stampNS, timeNS: r.TimeNS, chain: r.Chain, outcome: r.Outcome}
	concerns, known := p.concerns(e.stream, r.Event)
	if p.added == 0 { // a group may have begun before the snapshot
		p.groupNS = new(e.stampNS)
	}
	x.concerns = concerns
	if concerns || p.groupNS != nil {
		x.event = bytes.Clone(r.Event)
	}
	if p.groupNS != nil && *p.groupNS != e.stampNS {
		p.groupNS = nil
	}
	switch {
	case !known && r.Outcome == log.OutcomeApplied:
		return fmt.Errorf("revision %d: stream %.80q may change any row", r.Revision, e.stream)
	case concerns:
		p.groupNS, p.kept = new(e.stampNS), p.kept+1
		if p.kept > partialBlock+p.added/4 {
			return errors.New("so many records concern the namespaces that a replay is as fast")
		}
	case e.kind == log.KindEndpointCreated:
		node := bytesField(e.origin, fieldOriginNode)
		x.createdOn = p.nodes[string(node)]
		if x.createdOn == "" {
			x.createdOn = string(node)
			p.nodes[x.createdOn] = x.createdOn
		}
	}
	if p.added%partialBlock == 0 {
		p.records = append(p.records, make([]partialRecord, partialBlock))
	}
	p.records[p.added/partialBlock][p.added%partialBlock] = x
	p.added++
	return nil
}

// Read calls fn for the records from first to last that may concern the namespaces. It also gives it those after each of
// them that it takes to see where its atomic group ends. All must have been added. They lack their Reason.
func (p *Partial) Read(first, last log.Revision, fn func(log.Record) error) error {
	for at := first; at <= last; at++ {
		n := at - p.after - 1
		if r := &p.records[n/partialBlock][n%partialBlock]; r.event != nil {
			if err := fn(log.Record{Revision: at, TimeNS: r.timeNS, Outcome: r.outcome, Event: r.event, Chain: r.chain}); err != nil {
				return err
			}
		}
	}
	return nil
}

// concerns reports whether an event must be applied. It lists the streams that it knows, so a new one makes a Partial
// fail, never wrong.
func (p *Partial) concerns(stream, event []byte) (concerns, known bool) {
	slash := []byte("/")
	kind, subject, _ := bytes.Cut(stream, slash)
	if string(kind) == "policy" {
		_, subject, _ = bytes.Cut(subject, slash)
	}
	first, _, namespaced := bytes.Cut(subject, slash)
	ours := slices.ContainsFunc(p.namespaces, func(name string) bool { return name == string(first) })
	switch string(kind) {
	case "endpoint", "namespace":
		return ours, true
	case "policy":
		return ours || !namespaced, true
	case "dns": // of one endpoint, or of all endpoints of a node
		return ours ||
			(!namespaced && slices.ContainsFunc(p.namespaces, func(name string) bool { return bytes.Contains(event, []byte(name)) })), true
	case "node", "encryption", "condition", "service", "backends", "checks",
		"export", "edge", "group", "clustermesh", "session", "credential", "note", "assertion":
		return true, true
	case "cluster":
		return true, slices.Contains([]string{"addresses", "settings", "policy", "keys", "ca"}, string(subject))
	}
	return true, false
}

// View returns the state at a revision from that of the snapshot to Last.
func (p *Partial) View(at log.Revision) (View, error) {
	if at < p.after || at > p.Last() || p.views[0].Revision() != p.after {
		return View{}, fmt.Errorf("revision %d is not from %d to %d, or the snapshot is missing", at, p.after, p.Last())
	}
	i, found := slices.BinarySearchFunc(p.views, at, func(v View, at log.Revision) int { return cmp.Compare(v.Revision(), at) })
	if found {
		return p.views[i], nil
	}
	s := Resume(p.views[i-1])
	for s.revision < at {
		n := s.revision - p.after
		if err := s.applyPartial(&p.records[n/partialBlock][n%partialBlock]); err != nil {
			return View{}, fmt.Errorf("revision %d: %w", p.after+n+1, err)
		}
		if s.revision == at || (n+1)%partialBlock == 0 {
			p.views, i = slices.Insert(p.views, i, s.View()), i+1
		}
	}
	return p.views[i-1], nil
}

var errNotAsRecorded = errors.New("its outcome, time or chain value is not the recorded one")

// applyPartial applies a record. Of one that concerns other namespaces, it does what every event does to all of them.
func (s *State) applyPartial(r *partialRecord) error {
	if r.concerns {
		got, _, err := s.Apply(r.event)
		asRecorded := got.Outcome == r.outcome && got.TimeNS == r.timeNS && got.Chain == r.chain
		if err == nil && !asRecorded {
			err = errNotAsRecorded
		}
		return cmp.Or(err, s.checkPartial())
	}
	if r.timeNS != max(s.timeNS, r.stampNS) {
		return errNotAsRecorded
	}
	s.revision, s.timeNS, s.chain = s.revision+1, r.timeNS, r.chain
	if r.outcome != log.OutcomeApplied {
		return nil
	}
	s.begin(s.revision)
	if r.createdOn != "" {
		node, ok := findCell(&s.write.node, s.nodes, r.createdOn)
		if !ok {
			return errNotAsRecorded
		}
		edit(s, s.nodes, &s.write.node, node).NextEndpointID++
	}
	s.freeExpiredIdentities(s.revision, s.timeNS)
	return nil
}

// Renumber gives the identities of some endpoints their real numbers, in a View of p. An identity keeps its number for as
// long as it exists, so any later state that still has it knows the number. later is called only if a number is needed.
func (p *Partial) Renumber(v View, endpoints []EndpointRef, later func() (View, error)) (View, error) {
	for _, ref := range endpoints {
		e, ok := v.Endpoint(ref)
		if !ok {
			continue
		}
		id, ok := v.Identity(e.Identity)
		if !ok || id.Revision <= p.after {
			continue
		}
		then, err := later()
		if err != nil {
			return View{}, err
		}
		number, _ := tree(then.tables().byLabels).Get(string(labelKey(nil, id.Labels)))
		if same, ok := then.Identity(number); !ok || same.Revision != id.Revision {
			return View{}, fmt.Errorf("the identity of %s is gone at revision %d", ref, then.Revision())
		}
		if other, ok := v.Identity(number); ok && other.Revision <= p.after {
			return View{}, fmt.Errorf("identity %d has other labels at revision %d", number, then.Revision())
		}
		if number != id.ID {
			s := resume(v)
			s.swapIdentities(id.ID, number)
			v = s.View()
		}
	}
	return v, nil
}

// swapIdentities exchanges two numbers. One of them may be free.
func (s *State) swapIdentities(a, b uint32) {
	other := map[uint32]uint32{a: b, b: a}
	var rows []Identity
	for _, id := range []uint32{a, b} {
		if i, ok := lookup(s.tables.identities, id); ok {
			rows = append(rows, *i)
			tree(s.released).Delete(i.releasedKey())
			remove(s, s.tables.identities, &s.write.identity, id)
		}
	}
	for _, i := range rows {
		i.ID = other[i.ID]
		s.putIdentity(i)
		tree(s.byLabels).Set(string(labelKey(nil, i.Labels)), i.ID)
		if i.Refs == 0 {
			tree(s.released).Set(i.releasedKey(), i.ID)
		}
	}
	for _, c := range tree(s.endpoints).Values() {
		if id, ok := other[c.row.Identity]; ok {
			s.editEndpoint(c).Identity = id
		}
	}
}

// envelope has the fields of an event that come before its payload. They alias its bytes.
type envelope struct {
	stampNS        int64
	origin, stream []byte
	kind           log.Kind
}

// Numbers of fields in Event and Origin.
const (
	fieldTime       = 1
	fieldOrigin     = 3
	fieldStream     = 5
	fieldPayloads   = 16 // the lowest
	fieldOriginNode = 2
)

func peekEnvelope(event []byte) (e envelope) {
	for {
		num, typ, n := protowire.ConsumeTag(event)
		if n < 0 {
			return e
		}
		switch event = event[n:]; {
		case num >= fieldPayloads:
			e.kind = log.Kind(num)
			n = protowire.ConsumeFieldValue(num, typ, event)
		case num == fieldTime && typ == protowire.VarintType:
			var stamp uint64
			stamp, n = protowire.ConsumeVarint(event)
			e.stampNS = int64(stamp)
		case num == fieldOrigin && typ == protowire.BytesType:
			e.origin, n = protowire.ConsumeBytes(event)
		case num == fieldStream && typ == protowire.BytesType:
			e.stream, n = protowire.ConsumeBytes(event)
		default:
			n = protowire.ConsumeFieldValue(num, typ, event)
		}
		if n < 0 {
			return envelope{}
		}
		event = event[n:]
	}
}

// bytesField returns a field of an encoded message; nil if it has none.
func bytesField(message []byte, field protowire.Number) []byte {
	for {
		num, typ, n := protowire.ConsumeField(message)
		if n < 0 {
			return nil
		}
		if num == field && typ == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(message)
			value, _ := protowire.ConsumeBytes(message[tag:])
			return value
		}
		message = message[n:]
	}
}
