package audit

import (
	"context"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// A party may be a workload. A search for flips follows it through its rollouts. Causes are found for one pair of its pods.

func (q Question) pair() workload.Pair { return workload.Pair{From: q.From, To: q.To} }

// between returns the question for other parties.
func (q Question) between(p workload.Pair) Question {
	q.From = p.From
	q.To = p.To
	return q
}

// choosePods returns the pods that stand for the workloads of a question in a View. The error is ErrAbsent if there are none.
func (a *Auditor) choosePods(ctx context.Context, q Question, view fsm.View) (workload.Choice, error) {
	if !q.pair().HasWorkload() {
		return workload.Choice{Pair: q.pair()}, nil
	}
	verdicts := verdict.NewCache(a.Options)
	verdicts.Follow(view)
	choice, err := workload.Worst(view, q.pair(), func(p workload.Pair) (*verdict.Answer, error) {
		return a.reach(ctx, view, q.between(p), q.time(view), verdicts.Reach)
	})
	return choice, markAbsent(err)
}

// whyOfPods answers a question about workloads for the chosen pods.
func (a *Auditor) whyOfPods(ctx context.Context, q Question, view fsm.View) (*Why, error) {
	choice, err := a.choosePods(ctx, q, view)
	if err != nil {
		return nil, err
	}
	q.workloads = q.pair()
	why, err := a.Why(ctx, q.between(choice.Pair), view.Revision())
	if err != nil {
		return nil, err
	}
	why.Answer.Caveat = strings.TrimSpace(choice.Note + " " + why.Answer.Caveat)
	return why, nil
}

// clients returns the endpoints that the source of a question means in a View.
func (q Question) clients(view fsm.View) []*fsm.Endpoint {
	if ref, ok := workload.Parse(q.From); ok {
		return workload.Pods(view, ref)
	}
	from, err := verdict.ParseParty(view, q.From)
	if err != nil || from.Endpoint == nil {
		return nil
	}
	return []*fsm.Endpoint{from.Endpoint}
}

// findPods adds all pods that a party has at some time, if it is a workload.
func (p partyFinder) findPods(ctx context.Context, words string) error {
	ref, ok := workload.Parse(words)
	if !ok {
		return nil
	}
	for _, e := range workload.Pods(p.view, ref) {
		p.addEndpoint(e.Ref)
	}
	streams := endpointStreams + ref.Namespace + "/" + ref.Name[:min(len(ref.Name), workload.MaxBase)]
	return p.each(ctx, streams, nil, func(e *eventpb.Event) {
		pod := fsm.ParseEndpointRef(strings.TrimPrefix(e.Stream, endpointStreams))
		if workload.Has(ref, pod) {
			p.addEndpoint(pod)
		}
	})
}

// asWorkload returns the party that stands for the workload of a pod.
func asWorkload(pod string) string { return workload.Prefix + flows.Workload(pod) }

// ofWorkloads returns the ends of a question, with a workload in the place of each pod.
func (q Question) ofWorkloads(view fsm.View) workload.Pair {
	widen := func(words string) string {
		ref, _ := podOf(words)
		if _, exists := view.Endpoint(ref); exists {
			return asWorkload(ref.String())
		}
		return words
	}
	if q.workloads.HasWorkload() {
		return q.workloads
	}
	return workload.Pair{From: widen(q.From), To: widen(q.To)}
}

// addPods adds all pods of the question's workloads to the state in which changes are undone.
func (d *diagnoser) addPods() {
	for _, words := range []string{d.q.workloads.From, d.q.workloads.To} {
		for _, e := range podsOf(d.whole, words) {
			d.keep.addEndpoint(e.Ref) // its name may be cut, so that the filter takes it for another workload
			d.keep.workloads[flows.Workload(e.Ref.String())] = true
		}
	}
	d.now = d.keep.excerpt(d.whole).View()
}
