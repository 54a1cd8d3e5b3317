package fsm

import (
	"fmt"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// policySet stores a policy, and replaces one of the same name. The revision changes even
// if the policy is the same, as with a put in etcd.
func (s *State) policySet(c *change, set *eventpb.PolicySet) error {
	if err := c.decoded.payloadErr; err != nil {
		return err
	}
	s.setPolicy(c, c.decoded.policy)
	return nil
}

func (s *State) setPolicy(c *change, compiled *policy.Policy) {
	row := Policy{Policy: s.resolve(compiled), Created: c.rev, Revision: c.rev}
	if old, ok := lookup(s.policies, policyKey(compiled.Ref)); ok {
		row.Created = old.Created
	}
	s.putPolicy(row)
	if compiled.CIDRGroup != nil {
		s.resolveAgain(isCIDRGroup)
	}
}

func (s *State) policyDeleted(c *change, d *eventpb.PolicyDeleted) error {
	ref, err := policy.RefFromPB(d.Ref)
	if err != nil {
		return err
	}
	row, ok := lookup(s.policies, policyKey(ref))
	if !ok {
		return fmt.Errorf("policy %s: does not exist", ref)
	}
	if s.guardsGroups(c) && !c.restoring { // a restore checks its result
		if err := s.checkDeletion(row.Policy); err != nil {
			return err
		}
	}
	s.removePolicy(ref)
	if ref.Kind == policy.KindCiliumCIDRGroup {
		s.resolveAgain(isCIDRGroup)
	}
	return nil
}

func (s *State) removePolicy(ref policy.Ref) {
	s.notePolicy(ref)
	tree(s.policiesWithRefs).Delete(policyKey(ref))
	remove(s, s.policies, &s.write.policy, policyKey(ref))
}
