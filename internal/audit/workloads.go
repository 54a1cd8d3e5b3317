package audit

import (
	"context"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// A party may be a workload. A search for flips follows it through its rollouts. Causes are found for one pair of its pods.

// choosePods returns the pods that stand for the workloads of a question in a View. The error is ErrAbsent if there are none.
func (a *Auditor) choosePods(ctx context.Context, q Query, view fsm.View) (peerref.Choice, error) {
	if !q.HasWorkload() {
		return peerref.Choice{Pair: q.Pair}, nil
	}
	verdicts := verdict.NewCache()
	verdicts.Follow(view)
	choice, err := peerref.Worst(view, q.Pair, func(p peerref.Pair) (*verdict.Answer, error) {
		return a.reach(ctx, view, q.Between(p), q.time(view), verdicts.Reach)
	})
	return choice, markAbsent(err)
}

// whyOfPods answers a question about workloads for the chosen pods.
func (a *Auditor) whyOfPods(ctx context.Context, q Query, view fsm.View, in *inquiry) (*Why, error) {
	choice, err := a.choosePods(ctx, q, view)
	if err != nil {
		return nil, err
	}
	q.workloads = q.Pair
	why, err := a.why(ctx, q.Between(choice.Pair), view.Revision(), in)
	if err != nil {
		return nil, err
	}
	why.assumeFirst(choice.Notes...)
	return why, nil
}

// clients returns the endpoints that the source of a question means in a View.
func (q Query) clients(view fsm.View) []*fsm.Endpoint {
	if q.From.Kind == peerref.Workload {
		return q.From.Pods(view)
	}
	from, err := q.From.Find(view)
	if err != nil || from.Endpoint == nil {
		return nil
	}
	return []*fsm.Endpoint{from.Endpoint}
}

// findPods adds all pods that a party has at some time, if it is a workload.
func (p partyFinder) findPods(ctx context.Context, n peerref.Name) error {
	ref := n.Ref
	if n.Kind != peerref.Workload {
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
func asWorkload(pod string) peerref.Name {
	return peerref.OfWorkload(fsm.ParseEndpointRef(workload.NameOf(pod)))
}

// ofWorkloads returns the ends of a question, with a workload in the place of each pod.
func (q Query) ofWorkloads(view fsm.View) peerref.Pair {
	widen := func(n peerref.Name) peerref.Name {
		if _, exists := view.Endpoint(n.Ref); exists && n.Kind == peerref.Pod {
			return asWorkload(n.Ref.String())
		}
		return n
	}
	if q.workloads.HasWorkload() {
		return q.workloads
	}
	return peerref.Pair{From: widen(q.From), To: widen(q.To)}
}

// addPods adds all pods of the question's workloads to the state in which changes are undone.
func (d *diagnoser) addPods() {
	for _, n := range []peerref.Name{d.q.workloads.From, d.q.workloads.To} {
		for _, e := range n.Pods(d.whole) {
			d.keep.addEndpoint(e.Ref) // its name may be cut, so that the filter takes it for another workload
			d.keep.workloads[workload.NameOf(e.Ref.String())] = true
		}
	}
	d.now = d.keep.excerpt(d.whole).View()
}
