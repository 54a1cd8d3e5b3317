package kubernetes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Labels that differ between the pods of a workload are part of a pod's identity only while they matter to a
// policy. No verdict may ever rest on a missing label, so the order is:
//
//	a policy comes:  the pods get the labels, then the policy enters the log   (labelPods)
//	a pod comes:     it enters the log with the labels that policies there need (withSelectedLabels)
//	a policy goes:   it leaves the log, then the pods lose the labels           (findSelected)
//
// A node that asks the API server about a pod takes all these labels, until the pod is in the log. But only the log
// can make an identity. So during a fallback the node leaves them out too, and labelPods appends such a pod.

// selectedLabel is a label of pods that matters to a selector.
type selectedLabel struct {
	namespace  string // "": in all namespaces
	key, value string // value is anyValue if only the key matters
}

// anyValue is no valid value of a label.
const anyValue = "*"

// selectedLabels is a set of labels that would otherwise be left out of identities.
type selectedLabels map[selectedLabel]bool

// isSelectable tells whether a label is part of an identity only while a policy needs it.
func isSelectable(key string) bool {
	return isPerPodLabel(key) && key != policy.KeyNamespace && !strings.HasPrefix(key, blockHost+"/")
}

// addPolicy adds the labels that the selectors of a policy need. In and NotIn need a label only on the pods
// with one of their values: for all others they give the same answer without it.
func (l selectedLabels) addPolicy(set *eventpb.PolicySet) {
	for s := range podSelectors(set) {
		for _, r := range s.Requirements {
			if key := podKey(r); isSelectable(key) {
				l.add(onlyValues(s, policy.KeyNamespace), key, r.Values)
			}
		}
	}
}

// addServices adds the labels by which the Services in a policy's toServices select their pods.
func (l selectedLabels) addServices(p *policy.Policy) {
	if !p.RefersTo(func(peer *policy.Peer) bool { return peer.Service != nil }) {
		return
	}
	for i := range p.Specs {
		for _, rule := range p.Specs[i].Rules {
			for j := range rule.Peers {
				if s := rule.Peers[j].Selector; s != nil {
					s.InRequirements(func(_, key string, values []string) bool {
						if isSelectable(key) {
							l.add(nil, key, values)
						}
						return true
					})
				}
			}
		}
	}
}

func (l selectedLabels) add(namespaces []string, key string, values []string) {
	if len(namespaces) == 0 {
		namespaces = []string{""}
	}
	if len(values) == 0 {
		values = []string{anyValue}
	}
	for _, namespace := range namespaces {
		for _, value := range values {
			l[selectedLabel{namespace, key, value}] = true
		}
	}
}

func (l selectedLabels) has(namespace, key, value string) bool {
	selectedIn := func(namespace string) bool {
		return l[selectedLabel{namespace, key, value}] || l[selectedLabel{namespace, key, anyValue}]
	}
	return selectedIn(namespace) || selectedIn("")
}

// of returns the labels of a pod that are in the set.
func (l selectedLabels) of(pod *eventpb.WorkloadSet) (labels map[string]string) {
	for key, value := range pod.Labels {
		if l.has(pod.Ref.Namespace, key, value) {
			if labels == nil {
				labels = map[string]string{}
			}
			labels[key] = value
		}
	}
	return labels
}

// withSelectedLabels returns the event for a pod without the labels that are left out of identities.
func (f *Follower) withSelectedLabels(e *eventpb.Event) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: f.selected.filter(e.GetWorkloadSet())}}
}

// FilterLabels returns a pod without the labels that no policy of a View needs. It is for varve's agent.
func (*Client) FilterLabels(view fsm.View, pod *eventpb.WorkloadSet) *eventpb.WorkloadSet {
	return selectedIn(view).filter(pod)
}

func (l selectedLabels) filter(pod *eventpb.WorkloadSet) *eventpb.WorkloadSet {
	labels := maps.Clone(pod.Labels)
	maps.DeleteFunc(labels, func(key, value string) bool {
		return isSelectable(key) && !l.has(pod.Ref.Namespace, key, value)
	})
	return &eventpb.WorkloadSet{
		Ref:            pod.Ref,
		Uid:            pod.Uid,
		Labels:         labels,
		ServiceAccount: pod.ServiceAccount,
		NamedPorts:     pod.NamedPorts,
		Node:           pod.Node,
	}
}

// selectedIn returns the labels that the policies of a View need.
func selectedIn(view fsm.View) selectedLabels {
	l := selectedLabels{}
	for _, p := range needingLabels.In(view) {
		l.addPolicy(p.Set)
		l.addServices(p.Policy)
	}
	return l
}

var needingLabels = index.Policies(func(p *fsm.Policy) bool {
	l := selectedLabels{}
	l.addPolicy(p.Set)
	l.addServices(p.Policy)
	return len(l) > 0
})

// selectedFor is how long f.selected is used if the follower changes no policy. Services change it too, and so
// do policies that were applied with varve itself.
const selectedFor = 2 * time.Second

// findSelected updates f.selected to what the log's policies need. The pods for which that makes a difference
// are compared with the log again.
func (f *Follower) findSelected(pods *source) {
	if f.blocksCurrent && time.Since(f.selectedAt) < selectedFor {
		return
	}
	before, now := f.selected, selectedIn(f.Log.View())
	for _, h := range f.held { // otherwise each attempt would give the pods their labels, and take them away
		now.addPolicy(h.GetPolicySet())
	}
	f.selected, f.selectedAt = now, time.Now()
	if maps.Equal(before, now) {
		return
	}
	pods.each(func(name string, w *desired) {
		if pod := w.event.GetWorkloadSet(); !maps.Equal(before.of(pod), now.of(pod)) {
			pods.dirty[name] = true
		}
	})
}

// errPodsUnknown is returned when a policy needs labels of pods, and the list of pods has not arrived yet.
var errPodsUnknown = errors.New("the pods are not listed yet")

// labelPods gives the pods in the log the labels that the policies among the changes need. It changes nothing
// else about them. After an error the changes are queued again, and must not be appended.
func (f *Follower) labelPods(ctx context.Context, changes []change, sources []*source, epoch uint64) (err error) {
	needed := selectedLabels{}
	for _, c := range changes {
		needed.addPolicy(c.GetPolicySet())
	}
	if len(needed) == 0 {
		return nil
	}
	defer func() {
		if err != nil {
			for _, c := range changes {
				c.requeue()
			}
		}
	}()
	f.blocksCurrent = false // the policies may enter the log even if their append fails
	pods, view := sourceNamed(sources, podsName), f.Log.View()
	if !pods.ready() {
		for range view.Workloads() {
			return errPodsUnknown
		}
	}
	var labelled []change
	pods.each(func(name string, w *desired) {
		pod := w.event.GetWorkloadSet()
		more := needed.of(pod)
		old, ok := view.Workload(fsm.EndpointRef{Namespace: pod.Ref.Namespace, Name: pod.Ref.Name})
		if len(more) == 0 {
			return
		}
		if !ok || old.UID != pod.Uid {
			if len(w.addresses) > 0 { // it runs already, so it need not wait for older policies
				labelled = append(labelled, change{Event: f.withBlockLabels(f.fitLabels(view, podsName, name, w)), source: pods, name: name})
				pods.dirty[name] = true
			}
			return
		}
		set := old.Event()
		set.Labels, set.Node = map[string]string{}, pod.Node
		maps.Copy(set.Labels, old.Labels)
		maps.Copy(set.Labels, more)
		if !old.Matches(set) {
			labelled = append(labelled, change{
				Event:  &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: set}},
				source: pods,
				name:   name,
			})
			pods.dirty[name] = true // so that it loses the labels if the log refuses the policy
		}
	})
	for some := range slices.Chunk(labelled, batch) {
		if err := f.append(ctx, some, epoch); err != nil {
			return err
		}
	}
	return nil
}
