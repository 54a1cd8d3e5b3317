package projections

import (
	"fmt"
	"strconv"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// RuleRef names the rule of a policy that made a row.
type RuleRef struct {
	Policy  policy.Ref
	Spec    int // index in `specs`, 0 for `spec`
	Section policy.Section
	Index   int    // in the section
	Log     string // the tag that the spec gives to its verdicts
	// Implicit is the name of a rule that is in no policy, such as "allow-localhost". Then
	// the other fields are zero.
	Implicit string
	Tier     policy.Tier
	Name     string // of a rule in the Admin or Baseline tier, if it has one
}

// RefOf returns the name of a rule of a policy. spec is the index of the rule's spec.
func RefOf(p *policy.Policy, spec int, r *policy.Rule) RuleRef {
	s := &p.Specs[spec]
	return RuleRef{Policy: p.Ref, Spec: spec, Section: r.Section, Index: r.Index, Log: s.Log, Tier: s.Tier, Name: r.Name}
}

// String names the rule so that people can find it: "cnp/default/web ingress[0]". If a
// policy has several specs, later ones are named, too: "specs[1].ingress[0]". For an
// implicit rule it is the rule's name. A rule of the Admin or Baseline tier also says
// what it does: `clnp/floor egress[1] (Admin Deny "metadata")`.
func (r RuleRef) String() string {
	if r.Implicit != "" {
		return r.Implicit
	}
	if r.Tier != policy.TierNetworkPolicy {
		name := ""
		if r.Name != "" {
			name = " " + strconv.Quote(r.Name)
		}
		return fmt.Sprintf("%s %s[%d] (%s %s%s)", r.Policy, r.Section, r.Index, r.Tier, r.Section.Action(), name)
	}
	if r.Spec > 0 {
		return fmt.Sprintf("%s specs[%d].%s[%d]", r.Policy, r.Spec, r.Section, r.Index)
	}
	return fmt.Sprintf("%s %s[%d]", r.Policy, r.Section, r.Index)
}

// Cause says why a row exists: the events and rules from which it follows. The kernel does
// not have it.
type Cause struct {
	Events []log.Revision // ascending
	Rules  []RuleRef
}

// Row is one row of a table.
type Row[K comparable, V comparable] struct {
	Key   K
	Value V
	Cause Cause
}

// Tables has everything that a node's maps should hold at one revision.
type Tables struct {
	Node     string
	Revision log.Revision

	Endpoints Table[EndpointKey, abi.EndpointValue]
	IPCache   Table[Prefix, abi.IPCacheValue]
	Classes   Table[abi.ClassKey, abi.ClassValue]
	Policy    Table[abi.PolicyKey, abi.PolicyValue]
	// Plain are the tables of PlainMaps, in their order.
	Plain []Table[string, string]

	// Reasons has the rules behind the rows of Classes: see ClassCause. It is in no BPF map
	// and no digest.
	Reasons Table[ClassIn, struct{}]

	// These tables are for the proxies, not for BPF maps.
	Questions Table[QuestionKey, NameSet]
	Requests  Table[RequestKey, RequestRules]
	Learned   Table[LearnedKey, NameSet]

	// Names has readable names of the hashed ids: selectors for a class, the prefix for a
	// CIDR peer, and for a table the labels of its subject with the lowest identity. It is
	// in no digest.
	Names map[uint64]string

	// Locked has the endpoints whose policy tables are left out. Only [Projection.UpdateOrLock] returns such tables
	// for a whole node.
	Locked []Locked

	extent extent
	// forVerdicts says that no kernel gets the tables, so that a verdict about a locked endpoint is not known.
	forVerdicts bool
	postponed   map[uint64]*postponedTable // by id
}
