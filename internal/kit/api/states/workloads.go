package states

import (
	"bytes"
	"context"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
)

// MarkWorkloads finds out which ends of a connection name workloads in a View, also as deploy/NAME, or entities.
func (r *Reader) MarkWorkloads(ctx context.Context, view fsm.View, ends peerref.Pair) (peerref.Pair, error) {
	for _, n := range []*peerref.Name{&ends.From, &ends.To} {
		*n = n.AsKubectl(view)
		isWorkload, err := r.namesWorkload(ctx, view, *n)
		if err != nil {
			return ends, apierr.FromPast(ctx, err)
		}
		if isWorkload {
			*n = peerref.OfWorkload(n.Ref)
		}
		*n = n.AsEntity(view)
	}
	return ends, nil
}

// namesWorkload reports whether a name without a prefix is that of a workload, which may have no pod any more.
// People call unrelated endpoints db and db-2. So the name of a deleted endpoint keeps its meaning, unless an
// orchestrator now runs such a workload.
func (r *Reader) namesWorkload(ctx context.Context, view fsm.View, n peerref.Name) (bool, error) {
	_, err := n.Find(view)
	_, wasNode := view.Node(n.Node)
	if err == nil || wasNode || n.Kind != peerref.Pod {
		return false, nil
	}
	ref := n.Ref
	pods := workload.Pods(view, ref)
	if slices.ContainsFunc(pods, func(e *fsm.Endpoint) bool { return e.WorkloadUID != "" || workload.Generated(ref, e.Ref) }) {
		return true, nil
	}
	var wasEndpoint, hadPods, wasGenerated bool
	streams := []byte("endpoint/" + ref.Namespace + "/")
	note := func(record log.Record) error {
		name, ok := bytes.CutPrefix(log.PeekStream(record.Event), streams)
		if ok && record.Outcome == log.OutcomeApplied {
			pod := fsm.EndpointRef{Namespace: ref.Namespace, Name: string(name)}
			wasEndpoint = wasEndpoint || pod == ref
			hadPods = hadPods || workload.Has(ref, pod)
			wasGenerated = wasGenerated || workload.Generated(ref, pod)
		}
		return nil
	}
	// Most questions are about recent pods, so the search goes back in growing steps.
	last, oldest := view.Revision(), r.Past.Oldest()
	for step := log.Revision(2048); last > oldest && !wasEndpoint && !wasGenerated; step *= 4 {
		after := last - min(step, last-oldest)
		if err := r.Past.Read(ctx, after+1, last, note); err != nil {
			return false, err
		}
		last = after
	}
	return !wasEndpoint && (hadPods || len(pods) > 0), nil
}

// Only has the endpoints to which an answer is limited. If it is nil, there is no limit.
type Only []*fsm.Endpoint

// Keeps reports whether a row belongs in the answer. concerns says whether the row is about an endpoint.
func (o Only) Keeps(concerns func(*fsm.Endpoint) bool) bool {
	return o == nil || slices.ContainsFunc(o, concerns)
}

// EndpointFilter returns the endpoint with this [NAMESPACE/]NAME, or the pods of that workload; nil if the name is "".
func (c *State) EndpointFilter(name string) (Only, error) {
	if name == "" {
		return nil, nil
	}
	wanted := workload.Lookup(c.View, name)
	only := wanted.Endpoints(c.View)
	if len(only) == 0 {
		return nil, apierr.NotFound("endpoint %s does not exist%s; `varve endpoint list` shows what does%s",
			wanted.Ref, c.AtSuffix(), apierr.EndpointHint(c.View, wanted.Ref))
	}
	return only, nil
}
