package fsm

import (
	"cmp"
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Excerpt returns a State that lacks the rows of a View which are many, and which matter only to one workload: the
// endpoints that are not given, with their workloads, DNS names and identities, and the policies for which keep returns
// false. It has all other tables, so a new table needs no line here. The State shares its rows with the View.
//
// Call only Fold on the result, never Apply: Apply would not notice repeated requests or conflicts, and would choose
// wrong numbers for identities. Its digest means nothing. If Fold replays a restore, the excerpt gets all policies of
// the restored snapshot.
//
// The cost grows with the number of policies and nodes. Several goroutines may call it for one View at once.
func (v View) Excerpt(endpoints []EndpointRef, keep func(policy.Ref) bool) *State {
	from, s := v.tables(), New(v.Cluster())
	empty := s.tables
	freezeMu.Lock()
	s.tables = *from.freeze()
	freezeMu.Unlock()
	s.journal, s.recorded, s.requests = empty.journal, nil, empty.requests
	s.endpoints, s.owners, s.private, s.workloads = empty.endpoints, empty.owners, empty.private, empty.workloads
	s.hostPorts = empty.hostPorts
	s.identities, s.byLabels, s.released, s.remoteIdentities = empty.identities, empty.byLabels, empty.released, 0
	s.names, s.dnsAddrCount, s.policies = empty.names, empty.dnsAddrCount, empty.policies
	tree(from.policies).Scan(func(key string, c *cell[string, Policy]) bool {
		if keep == nil || keep(c.row.Policy.Ref) {
			tree(s.policies).Set(key, c)
		}
		return true
	})
	for n := range all(s.nodes) {
		if !n.Left {
			s.setOwner(n.Addresses, owner(n.Name))
		}
	}
	s.rebuildStaged()
	refs := map[uint32]int{}
	for _, ref := range endpoints {
		if w, ok := tree(from.workloads).Get(ref.key()); ok {
			tree(s.workloads).Set(ref.key(), w)
		}
		c, ok := tree(from.endpoints).Get(ref.key())
		if !ok {
			continue
		}
		if _, twice := tree(s.endpoints).Set(ref.key(), c); twice {
			continue
		}
		s.setOwner(c.row.claimed(), owner(c.key))
		s.indexPrivate(c.key, &c.row, true)
		s.indexHostPorts(c.key, &c.row, true)
		namesOf(from.names, ref.key(), func(key string, n *Name) bool {
			s.putName(key, *n)
			s.addDNSAddrCount(ref.key(), len(n.Addresses))
			return true
		})
		refs[c.row.Identity]++
	}
	for e := range all(s.endpoints) {
		c, ok := tree(from.identities).Get(e.Identity)
		if _, have := tree(s.tables.identities).Get(e.Identity); have || !ok {
			continue
		}
		row := c.row
		row.Refs = refs[e.Identity]
		tree(s.tables.identities).Set(row.ID, &cell[uint32, Identity]{key: row.ID, row: row, hash: c.hash, hashed: true})
		tree(s.byLabels).Set(string(labelKey(nil, row.Labels)), row.ID)
	}
	return s
}

// Fold applies a later record of the same log to an Excerpt. It trusts the record: an
// applied event takes effect with the revision and time that it has in the log, and a
// rejected one only advances these. The caller may skip records that concern none of the
// excerpt's rows. Identities and endpoint ids then have other numbers than in the log.
//
// The error means that the record cannot follow on the excerpt's state. Apply would reject
// such an event, or stop the node.
func (s *State) Fold(r *log.Record) error {
	if r.Revision <= s.revision {
		return fmt.Errorf("revision %d: the excerpt is at %d", r.Revision, s.revision)
	}
	if r.Outcome == log.OutcomeApplied {
		d := s.decoded
		d.Decode(r.Event)
		if err := cmp.Or(d.err, d.roleErr, d.streamErr); err != nil {
			return fmt.Errorf("revision %d: %w", r.Revision, err)
		}
		c := change{event: d.event, kind: d.kind, rev: r.Revision, now: r.TimeNS, authorized: true, folded: true, decoded: d}
		s.begin(c.rev)
		if err := s.apply(&c); err != nil {
			return fmt.Errorf("revision %d: %w", r.Revision, err)
		}
		s.countNodeFact(&c)
	}
	s.revision, s.timeNS, s.chain = r.Revision, r.TimeNS, r.Chain
	return nil
}

// SimulatePolicy adds a policy that the log does not have, or replaces the one of the same name, to simulate its effect. Its
// revision is 0. Call it only on an Excerpt.
func (s *State) SimulatePolicy(p *policy.Policy) { s.putPolicy(Policy{Policy: s.resolve(p)}) }

// SimulatePolicyRemoval removes a policy that the log has, to simulate its absence. Call it only on an Excerpt.
func (s *State) SimulatePolicyRemoval(ref policy.Ref) { s.removePolicy(ref) }

// SimulateObjects sets and deletes objects as an apply does. They must be sorted by stream. Call it only on an Excerpt, and
// do not call Fold afterwards. After an error, the State is of no use.
func (s *State) SimulateObjects(objects []*eventpb.Object) error {
	c := &change{rev: s.revision + 1, now: s.timeNS, authorized: true, folded: true, applying: true}
	s.begin(c.rev)
	steps, err := s.restoreSteps(c, objects)
	if err != nil {
		return err
	}
	s.revision = c.rev
	return s.restoreObjects(c, steps)
}

// SimulateEndpoint adds an endpoint of an earlier View again, with the labels that its namespace has now. One of another
// cluster keeps labels, which are those of its identity then. The endpoint does not own its addresses, since another
// one may have them now. Call it only on an Excerpt, and do not call Fold afterwards. It fails if no identity is free.
func (s *State) SimulateEndpoint(e Endpoint, labels policy.Labels) (err error) {
	need := &identityNeed{labels: labels, key: string(labelKey(nil, labels)), remote: true}
	if e.Cluster() == "" {
		need = s.makeNeed(&e, s.namespaceLabels(e.Ref.Namespace))
	}
	if e.Identity, err = s.exchangeIdentity(&change{rev: s.revision, now: s.timeNS}, 0, need); err != nil {
		return fmt.Errorf("endpoint %s: %w", e.Ref, err)
	}
	s.putEndpoint(e.Ref.key(), e)
	return nil
}
