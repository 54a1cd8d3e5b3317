package projections

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/varve-net/varve/bpf/abi"
)

const (
	// onDemandRows is the most rows of a policy table that are built ahead for verdicts.
	onDemandRows = 1 << 18
	// bytesPerRow is about the memory that a row takes.
	bytesPerRow = 512
)

// postponedTable is a policy table without rows. One verdict needs only those of one class and one port, so it gets them
// when it is asked for. That is exact, also for a table that no node could hold.
type postponedTable struct {
	mu      sync.Mutex // a table fills its index and its causes when they are needed
	table   *table
	cluster string
	limit   cost
}

// tablesFor returns t with the rows that may decide a question. ref is the policy of its endpoint.
func (p *postponedTable) tablesFor(t *Tables, ref abi.PolicyRef, q abi.Question) (*Tables, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	classes := p.table.scope.classes
	id := abi.Decide(rows{t}, &ref, q, func() []uint64 { return nil }).Class
	at, found := slices.BinarySearchFunc(classes, id, func(c *class, id uint64) int { return cmp.Compare(c.id, id) })
	classes = classes[at:at]
	if found {
		classes = classes[:1]
	}
	alone := budget{limit: p.limit}
	refusal := alone.refuses(cost{portClaims: p.table.rowsBound(slices.Values(classes), p.limit)[portClaims]})
	if refusal != nil {
		return nil, refusal
	}

	ids, port := newIDs(p.cluster), portPrefix{q.Protocol, 16, q.Port}
	all := p.table.general(ids)
	for _, c := range classes {
		all = append(all, p.table.ofClass(c, ids)...)
	}
	var out rowLists
	for _, some := range all {
		some.decisions = slices.DeleteFunc(some.decisions, func(d decision) bool { return !d.node.covers(port) })
		for _, row := range p.table.policyRowsOf(some, ids) {
			out.add(row)
		}
	}
	filled := *t
	filled.postponed = nil
	return &filled, errors.Join(out.fill(&filled), ids.err)
}

// rowLists collects policy rows, and the DNS names and requests that belong to them.
type rowLists struct {
	policies  []*PolicyRow
	questions []*questionRow
	requests  []*requestRow
}

func (l *rowLists) add(r namedRow) {
	l.policies = append(l.policies, r.PolicyRow)
	if r.Value.Flags&abi.PolicyDNS != 0 {
		l.questions = append(l.questions, r.question())
	}
	if r.Value.Flags&abi.PolicyL7 != 0 {
		l.requests = append(l.requests, r.request())
	}
}

// fill replaces the three tables of t.
func (l *rowLists) fill(t *Tables) error {
	var errs [3]error
	t.Policy, errs[0] = PolicyMap.Table(l.policies)
	t.Questions, errs[1] = newTable(&questionCodec, l.questions)
	t.Requests, errs[2] = newTable(&requestCodec, l.requests)
	return errors.Join(errs[:]...)
}
