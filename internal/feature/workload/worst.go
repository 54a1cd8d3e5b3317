package workload

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
)

// Pair is a source and a destination. Each is workload:NAME, or has the syntax of [verdict.ParseParty].
type Pair struct{ From, To string }

// HasWorkload reports whether one end is a workload.
func (p Pair) HasWorkload() bool {
	return strings.HasPrefix(p.From, Prefix) || strings.HasPrefix(p.To, Prefix)
}

// Choice is the pair of pods whose answer stands for a pair with workloads.
type Choice struct {
	Pair
	Answer *verdict.Answer
	// Note says in sentences whether the other pods have the same result. It is "" if there are no others.
	Note string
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
	for _, pair := range pairs(sources, destinations) {
		answer, err := ask(pair)
		if err != nil {
			return Choice{}, err
		}
		next := Choice{Pair: pair, Answer: answer}
		switch {
		case worst.Answer == nil || severity(answer) > severity(worst.Answer):
			other = worst
			worst = next
		case answer.Result != worst.Answer.Result:
			other = next
		}
	}
	counts := countText(p.From, sources)
	if p.To != p.From {
		counts += countText(p.To, destinations)
	}
	switch {
	case other.Answer != nil:
		worst.Note = fmt.Sprintf("%sThe results differ, and this answer is only for %s -> %s. For %s -> %s: %s",
			counts, worst.From, worst.To, other.From, other.To, other.Answer.Text)
	case counts != "":
		worst.Note = counts + "All have the same result."
	}
	return worst, nil
}

func countText(words string, all []member) string {
	if len(all) == 1 {
		return ""
	}
	ref, _ := Parse(words)
	return fmt.Sprintf("Workload %s has %d pods. ", ref, len(all))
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
	name string
	// sample is true for two of the pods that have the same policy tables. One would lack a peer within its own workload.
	sample bool
}

func members(view fsm.View, words string) (all []member, err error) {
	ref, isWorkload := Parse(words)
	if !isWorkload {
		return []member{{name: words, sample: true}}, nil
	}
	seen := map[string]int{}
	for _, e := range Pods(view, ref) {
		tables := fmt.Sprint(e.Identity, e.NamedPorts, e.AuditMode, e.IPv4.IsValid(), e.IPv6.IsValid())
		if node, ok := view.Node(e.Node); ok {
			tables += node.Enforcement.Setting()
		}
		seen[tables]++
		all = append(all, member{name: e.Ref.String(), sample: seen[tables] <= 2})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("pod of workload %s: %w at revision %d", ref, verdict.ErrParty, view.Revision())
	}
	return all, nil
}

// pairs lets each pod meet the samples of the other end. A direction depends on the subject's tables and on the peer, so
// further pairs would add nothing. A pod meets itself only if there is no other pair.
func pairs(sources, destinations []member) (all []Pair) {
	alone := len(sources) == 1 && len(destinations) == 1
	for _, from := range sources {
		for _, to := range destinations {
			if alone || (from.sample || to.sample) && from.name != to.name {
				all = append(all, Pair{From: from.name, To: to.name})
			}
		}
	}
	return all
}
