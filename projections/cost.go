package projections

import (
	"errors"
	"fmt"
	"iter"
	"math/bits"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Tables grow with products: peers times ports, selectors times identities. So a small policy can ask for more rows than
// any machine holds. Each step of the computation is therefore counted before it is taken (ADR 164).

// DefaultMaxRows is the most rows of the maps policy and classes that are computed for a caller who gives no other limit.
const DefaultMaxRows = 1 << 22

// spareSteps is how many steps are allowed besides those for the rows, so that a small limit of rows forbids no usual rules.
const spareSteps = 1 << 21

// ErrTooLarge says that the rules of an endpoint or a node need more than is computed. See [SizeError].
var ErrTooLarge = errors.New("the policy is too large")

// resource is something that tables need, and that takes time and memory in proportion to its count.
type resource int

const (
	expandedPeers resource = iota // see [policy.Rule.Unexpanded]
	ruleEntries                   // the peers and ports in the rules of a table
	peerMatches                   // the tokens of all peers of a scope
	classMapRows
	portClaims // see [claim]
	policyMapRows
	contentBytes // of the DNS names and requests in all rows
	resources
)

var resourceNames = [resources]string{
	expandedPeers: "peers from the groups and services of one policy",
	ruleEntries:   "peers and ports in rules",
	peerMatches:   "matches between selectors or CIDRs and peers",
	classMapRows:  "rows in the map classes",
	portClaims:    "combinations of peer and port",
	policyMapRows: "rows in the map policy",
	contentBytes:  "bytes of DNS and HTTP rules for all peers and ports",
}

// cost has a count of each resource.
type cost [resources]int

// limitFor returns the highest cost of all tables of a node. 0 stands for [DefaultMaxRows].
func limitFor(maxRows int) cost {
	if maxRows == 0 {
		maxRows = DefaultMaxRows
	}
	const bytesPerStep = 32
	steps := 2*maxRows + spareSteps
	return cost{
		expandedPeers: policy.MaxExpandedPeers, ruleEntries: steps / 2, peerMatches: steps, classMapRows: maxRows,
		portClaims: steps, policyMapRows: maxRows, contentBytes: steps * bytesPerStep,
	}
}

func (c cost) plus(other cost) cost {
	for r := range c {
		c[r] += other[r]
	}
	return c
}

func (c cost) minus(other cost) cost {
	for r := range c {
		c[r] -= other[r]
	}
	return c
}

// SizeError says of what the tables of a node would need too much.
type SizeError struct {
	What string
	// Need is a lower bound, since the count stops at the limit.
	Need, Limit int
}

func (e *SizeError) Error() string {
	remedy := "use fewer peers or ports in a rule, or a port range, or raise the limit with bpf-policy-map-max"
	if e.What == resourceNames[expandedPeers] {
		remedy = "name a large group in fewer rules"
	}
	return fmt.Sprintf("the node would need at least %d %s, and the limit is %d; %s", e.Need, e.What, e.Limit, remedy)
}

// Unwrap returns [ErrTooLarge].
func (e *SizeError) Unwrap() error { return ErrTooLarge }

// budget counts what the tables of a node cost.
type budget struct{ spent, limit cost }

// refuses returns nil if there is room for more.
func (b *budget) refuses(more cost) *SizeError {
	for r, n := range more {
		need := b.spent[r] + n
		if n > 0 && need > b.limit[r] {
			return &SizeError{What: resourceNames[r], Need: need, Limit: b.limit[r]}
		}
	}
	return nil
}

// spend adds a cost, unless the budget refuses it.
func (b *budget) spend(more cost) *SizeError {
	refusal := b.refuses(more)
	if refusal == nil {
		b.spent = b.spent.plus(more)
	}
	return refusal
}

// rulesCost returns what [env.rulesOf] costs. It takes one step for each rule and port.
func (e env) rulesCost(d policy.Direction, selected []selection) (c cost) {
	if e.enforcement.mode == fsm.EnforceNever {
		return c
	}
	for _, x := range selected {
		rules := x.policy.Specs[x.spec].Rules
		for i := range rules {
			if rules[i].Section.Direction() == d {
				c[expandedPeers] = max(c[expandedPeers], rules[i].Unexpanded)
				c[ruleEntries] += entriesOf(&rules[i])
			}
		}
	}
	return c
}

// CheckExpanded returns a [SizeError] if a policy has too many peers from groups and services for any node.
func CheckExpanded(p *policy.Policy) error {
	b := budget{limit: limitFor(0)}
	for i := range p.Specs {
		for _, r := range p.Specs[i].Rules {
			if r.Unexpanded > 0 {
				return b.refuses(cost{expandedPeers: r.Unexpanded})
			}
		}
	}
	return nil
}

func entriesOf(r *policy.Rule) int {
	entries := 1 + len(r.Peers)
	for i := range r.Ports {
		p := &r.Ports[i]
		entries += 1 + bits.Len16(p.Last-p.First) // a range has about one prefix for each bit of its width
		if p.Name != "" && r.Section.Direction() == policy.Egress {
			entries += len(r.Peers)
		}
	}
	return entries
}

// generalClaimCount returns an upper bound of the claims that [table.general] resolves.
func (t *table) generalClaimCount() int {
	if !t.tiered {
		return t.generalClaims
	}
	claims := 0
	for _, base := range rowBases {
		claims += t.classClaimCount(&class{id: base, base: base})
	}
	return claims
}

// classClaimCount returns an upper bound of the claims that [table.ofClass] resolves.
func (t *table) classClaimCount(c *class) int {
	claims := 0
	for _, i := range t.rulesOf(c) {
		claims += len(t.rules[i].nodes) + min(len(t.rules[i].named), 1)*len(c.tokens)
	}
	if !t.tiered {
		return claims
	}
	for _, i := range t.index().general {
		if t.rules[i].matchesWithoutItems(c) {
			claims += len(t.rules[i].nodes)
		}
	}
	claims += len(dnsNodes)
	if !abi.IsWorld(c.base) {
		return claims
	}
	claims *= 1 + len(t.names)
	for _, names := range t.names {
		for _, i := range t.index().byNames[names] {
			claims += len(t.rules[i].nodes)
		}
	}
	return claims
}

// rowsBound returns an upper bound of what the rows of t cost with some classes. It resolves no claim, and it stops when
// the claims exceed the limit.
func (t *table) rowsBound(classes iter.Seq[*class], limit cost) cost {
	claims := t.generalClaimCount()
	for c := range classes {
		if claims > limit[portClaims] {
			break
		}
		claims += t.classClaimCount(c)
	}
	return cost{portClaims: claims, policyMapRows: claims, contentBytes: claims * t.contentBytes}
}

// spendRows counts the rows of t exactly, without building them, and spends their cost. bound is the result of rowsBound.
func (b *budget) spendRows(t *table, classes iter.Seq[*class], bound cost, ids *ids) *SizeError {
	exact := cost{portClaims: bound[portClaims]}
	if b.refuses(exact) != nil {
		return b.refuses(exact)
	}
	exact = exact.plus(decisionsCost(t.general(ids)))
	for c := range classes {
		if b.refuses(exact) != nil {
			break
		}
		exact = exact.plus(decisionsCost(t.ofClass(c, ids)))
	}
	return b.spend(exact)
}

// decisionsCost returns what the rows for some decisions cost, besides their claims.
func decisionsCost(all []decided) (c cost) {
	for _, some := range all {
		c[policyMapRows] += len(some.decisions)
		for i := range some.decisions {
			d := &some.decisions[i]
			if d.dns != nil {
				c[contentBytes] += len(nameSet(d.dns.Names))
			}
			if d.l7 != nil {
				c[contentBytes] += len(d.l7.Text())
			}
		}
	}
	return c
}
