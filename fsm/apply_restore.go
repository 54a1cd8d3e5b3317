package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// snapshotStaged stores a part of a restore. Nothing else changes yet.
func (s *State) snapshotStaged(c *change, staged *eventpb.SnapshotStaged) error {
	if err := checkRestore(staged.Restore); err != nil {
		return err
	}
	next := staging{}
	switch {
	case staged.Part > 0:
		underWay, err := s.stagingOf(c, staged.Restore)
		if err != nil {
			return err
		}
		next = *underWay
	case s.restoreInProgress(c.now):
		return fmt.Errorf("restore %s: %w", staged.Restore, s.restoreBusyError())
	}
	if err := c.decoded.payloadErr; err != nil {
		return fmt.Errorf("restore %s: %w", staged.Restore, err)
	}
	p := part{restore: staged.Restore, set: staged, policies: c.decoded.policies, node: c.event.GetOrigin().GetNode(), revision: c.rev, timeNS: c.now}
	if err := next.add(&p, s.labelLimit()); err != nil {
		return fmt.Errorf("restore %s: %w", staged.Restore, err)
	}
	if staged.Part == 0 {
		s.unstage() // a restore that nobody finished
	}
	s.staged = next
	s.putPart(p)
	return nil
}

// compileAll compiles each policy. The error names the first bad one.
func compileAll(sets []*eventpb.PolicySet) ([]*policy.Policy, error) {
	compiled := make([]*policy.Policy, len(sets))
	for i, set := range sets {
		p, err := policy.Compile(set)
		if err != nil {
			return nil, fmt.Errorf("policies[%d]: %s: %w", i, set.GetRef().GetName(), err)
		}
		compiled[i] = p
	}
	return compiled, nil
}

// snapshotRestored replaces all policies and namespaces by the staged ones. Those that are
// equal keep their revision.
func (s *State) snapshotRestored(c *change, r *eventpb.SnapshotRestored) error {
	parts, err := s.stagedParts(c, r)
	if err != nil {
		return fmt.Errorf("restore %.80s: %w", r.Restore, err)
	}
	if slices.ContainsFunc(parts, func(p *part) bool { return len(p.set.Objects) > 0 }) {
		return fmt.Errorf("restore %s: its parts have objects, which only objects-restored takes", r.Restore)
	}
	names, want := s.changedNamespaces(parts)
	var changes []relabelling
	for _, name := range names {
		labels, stays := want[name]
		if !stays {
			labels = map[string]string{labelNamespaceName: name}
		}
		changes = append(changes, s.relabelling(name, labels))
	}
	if err := s.canRelabel(c, changes); err != nil {
		return fmt.Errorf("restore %s: %w", r.Restore, err)
	}
	// From here on nothing can fail.
	s.relabel(c, changes)
	for _, name := range names {
		if labels, stays := want[name]; stays {
			s.putNamespace(Namespace{Name: name, Labels: labels, Revision: c.rev})
		} else {
			s.removeNamespace(name)
		}
	}
	s.restorePolicies(c, parts)
	for _, stream := range tree(s.members).Keys() {
		s.endMembership(stream)
	}
	s.unstage()
	return nil
}

// stagedParts returns the parts of a restore, and an error unless all have arrived. The
// restore of an empty snapshot has no parts.
func (s *State) stagedParts(c *change, r *eventpb.SnapshotRestored) ([]*part, error) {
	if err := checkRestore(r.Restore); err != nil {
		return nil, err
	}
	if src := r.Source; len(src.GetChain()) != len(s.chain) || len(src.GetDigest()) != len(s.chain) {
		return nil, errors.New("source: want chain and digest of the state that the snapshot has, 32 bytes each")
	}
	staged, parts := new(staging), []*part(nil)
	switch {
	case r.Parts > 0:
		var err error
		if staged, err = s.stagingOf(c, r.Restore); err != nil {
			return nil, err
		}
		parts = slices.Collect(all(s.parts))
	case s.restoreInProgress(c.now):
		return nil, s.restoreBusyError()
	}
	if staged.Parts != r.Parts {
		return nil, fmt.Errorf("parts: got %d, but %d parts were staged", r.Parts, staged.Parts)
	}
	if sum := staged.digest.Sum(); string(sum[:]) != string(r.Digest) {
		return nil, fmt.Errorf("digest: got %x, but the staged parts have %s", r.Digest, sum)
	}
	return parts, nil
}

// restoreBusyError is the error for a restore that begins while another one is under way.
func (s *State) restoreBusyError() error {
	return fmt.Errorf("restore %s of node %s is still under way since revision %d; wait until it ends, or until nothing of it has arrived for 10 minutes",
		s.staged.Restore, s.staged.Node, s.staged.Revision)
}

// changedNamespaces returns the sorted names of all namespaces that the restore changes, adds
// or removes, and the labels of all staged namespaces.
func (s *State) changedNamespaces(parts []*part) (other []string, want map[string]map[string]string) {
	want = map[string]map[string]string{}
	for _, p := range parts {
		for _, n := range p.set.Namespaces {
			want[n.Name] = n.Labels
			if have, ok := lookup(s.namespaces, n.Name); !ok || !maps.Equal(have.Labels, n.Labels) {
				other = append(other, n.Name)
			}
		}
	}
	for n := range all(s.namespaces) {
		if _, stays := want[n.Name]; !stays {
			other = append(other, n.Name)
		}
	}
	slices.Sort(other)
	return other, want
}

func (s *State) restorePolicies(c *change, parts []*part) {
	var is, was []byte
	want := map[string]bool{}
	for _, p := range parts {
		for _, compiled := range p.policies {
			key := policyKey(compiled.Ref)
			want[key] = true
			row := Policy{Policy: s.resolve(compiled), Created: c.rev, Revision: c.rev}
			if old, ok := lookup(s.policies, key); ok {
				is, was = appendPolicySet(is[:0], row.Set), appendPolicySet(was[:0], old.Set)
				if bytes.Equal(is, was) {
					continue
				}
				row.Created = old.Created
			}
			s.putPolicy(row)
		}
	}
	var gone []policy.Ref
	for p := range all(s.policies) {
		if !want[policyKey(p.Policy.Ref)] {
			gone = append(gone, p.Policy.Ref)
		}
	}
	for _, ref := range gone {
		s.removePolicy(ref)
	}
	s.resolveAgain(isCIDRGroup)
}

// snapshotAbandoned removes the staged parts of a restore.
func (s *State) snapshotAbandoned(c *change, a *eventpb.SnapshotAbandoned) error {
	if _, err := s.stagingOf(c, a.Restore); err != nil {
		return err
	}
	s.unstage()
	return nil
}
