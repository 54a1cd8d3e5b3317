package peerref

import (
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Pair is a source and a destination.
type Pair struct{ From, To Name }

// ParsePair reads the two ends of a query.
func ParsePair(from, to string) (p Pair, err error) {
	p.From, err = Parse(from)
	switch {
	case err != nil:
		return p, fmt.Errorf("from: %w", err)
	case p.From.Name != "":
		return p, fmt.Errorf("from: %q is a DNS name, which cannot open a connection; give an endpoint or an address", from)
	case p.From.IsService():
		return p, fmt.Errorf("from: %q is a service, which cannot open a connection; give one of its backends", from)
	}
	p.To, err = Parse(to)
	if err != nil {
		return p, fmt.Errorf("to: %w", err)
	}
	return p, nil
}

// HasWorkload reports whether one end is a workload.
func (p Pair) HasWorkload() bool { return p.From.Kind == Workload || p.To.Kind == Workload }

// Choice is the pair of pods whose answer stands for a pair with workloads.
type Choice struct {
	Pair
	Answer *verdict.Answer
	// Notes say whether the other pods have the same result. There are none if there are no others.
	Notes []finding.Finding
}

// Worst asks about the pods of the workloads in a pair, and chooses the worst answer: a connection works only if it does
// for all pods. Among equal answers it chooses the newest pods. The error is one of ask, or [verdict.ErrParty] if a
// workload has no pod.
func Worst(view fsm.View, p Pair, ask func(Pair) (*verdict.Answer, error)) (Choice, error) {
	sources, err := members(view, p.From)
	if err != nil {
		return Choice{}, fmt.Errorf("from: %w", err)
	}
	destinations, err := members(view, p.To)
	if err != nil {
		return Choice{}, fmt.Errorf("to: %w", err)
	}
	var worst, other Choice
	var passing []string
	for _, pair := range pairs(sources, destinations) {
		answer, err := ask(pair)
		if err != nil {
			return Choice{}, err
		}
		next := Choice{Pair: pair, Answer: answer}
		if answer.Allowed() {
			passing = append(passing, pair.From.String()+" -> "+pair.To.String())
		}
		switch {
		case worst.Answer == nil || severity(answer) > severity(worst.Answer):
			other = worst
			worst = next
		case answer.Result != worst.Answer.Result:
			other = next
		}
	}
	worst.Notes = countOf(p.From, sources)
	if p.To.Kind == Workload && p.To.Ref != p.From.Ref {
		worst.Notes = append(worst.Notes, countOf(p.To, destinations)...)
	}
	switch {
	case other.Answer != nil:
		others := other.about(finding.OtherPods)
		others.Because = other.Answer.Conclusion
		worst.Notes = append(worst.Notes, worst.about(finding.PodsDiffer), others)
	case len(worst.Notes) > 0:
		worst.Notes = append(worst.Notes, finding.PodsAgree)
	}
	if len(passing) > 0 && worst.Answer.Refused() {
		worst.Notes = append(worst.Notes, finding.PodsPass{Client: worst.From.String(), Server: worst.To.String(), Examples: passing})
	}
	return worst, nil
}

func (p Pair) about(kind finding.Kind[finding.Pair]) finding.Pair {
	return finding.Pair{Kind: kind, Client: p.From.String(), Server: p.To.String()}
}

func countOf(n Name, all []member) []finding.Finding {
	if len(all) == 1 {
		return nil
	}
	return finding.Of(finding.Pods{Subject: n.Ref.String(), Total: uint64(len(all))})
}

// severity orders answers. A pod that has only not looked up a name says nothing about its workload.
func severity(a *verdict.Answer) int {
	switch {
	case a.Refused():
		return 3
	case a.Result == verdict.ResultNotLookedUp:
		return 0
	case a.Result == verdict.ResultAllowed:
		return 1
	}
	return 2
}

// member is a pod of a workload, or another end of a connection.
type member struct {
	name Name
	// sample is true for two of the pods that have the same policy tables. One would lack a peer within its own workload.
	sample bool
}

func members(view fsm.View, n Name) (all []member, err error) {
	if n.Kind != Workload {
		return []member{{name: n, sample: true}}, nil
	}
	seen := map[string]int{}
	for _, e := range n.Pods(view) {
		tables := fmt.Sprint(e.Identity, e.NamedPorts, e.AuditMode, e.IPv4.IsValid(), e.IPv6.IsValid())
		if node, ok := view.Node(e.Node); ok {
			tables += fmt.Sprint(node.Enforcement, node.AuditMode)
		}
		seen[tables]++
		all = append(all, member{name: OfPod(e.Ref), sample: seen[tables] <= 2})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("pod of workload %s: %w at revision %d", n.Ref, verdict.ErrParty, view.Revision())
	}
	return all, nil
}

// pairs lets each pod meet the samples of the other end. A direction depends on the subject's tables and on the peer, so
// further pairs would add nothing. A pod meets itself only if there is no other pair.
func pairs(sources, destinations []member) (all []Pair) {
	alone := len(sources) == 1 && len(destinations) == 1
	for _, from := range sources {
		for _, to := range destinations {
			itself := from.name.Kind == Pod && from.name.Ref == to.name.Ref
			if alone || ((from.sample || to.sample) && !itself) {
				all = append(all, Pair{From: from.name, To: to.name})
			}
		}
	}
	return all
}
