package kubernetes

import (
	"context"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

const nodesName = "nodes"

// nodes is the kind Node. It copies the labels of Node objects to the nodes in the log. If a node was drained or is about to
// be removed, it gets the name of Kubernetes' taint as a label, and the cluster replaces it as a voter. Nodes without varve are
// not in the log.
func (f *Follower) nodes() kind {
	return kind{
		name: nodesName, objectType: &corev1.Node{}, optional: true, lister: cache.NewListWatchFromClient(f.Client.core, nodesName, "", fields.Everything()),
		read: func(object any) *desired {
			n, ok := object.(*corev1.Node)
			if !ok {
				return nil
			}
			labels := n.Labels
			if n.Spec.Unschedulable || n.DeletionTimestamp != nil || slices.ContainsFunc(n.Spec.Taints, announcesRemoval) {
				labels = map[string]string{corev1.TaintNodeUnschedulable: ""}
				maps.Copy(labels, n.Labels)
			}
			labelled := &eventpb.NodeLabelled{Name: n.Name, Labels: labels}
			return &desired{
				addresses: statusAddresses(n), ranVarve: machineOf(n).Ran, ranges: podRanges(n),
				internal: internalAddresses(n), awaitsNetwork: f.Client.awaitsNetwork(n),
				event: &eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: labelled}},
			}
		},
		namesInLog: func(fsm.View) iter.Seq[string] { return func(func(string) bool) {} }, // removeGone removes nodes
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			w = f.fitLabels(view, nodesName, name, w)
			if w == nil {
				f.forgetNotes(name)
				return nil
			}
			n, ok := view.Node(name)
			if !ok || n.Left {
				f.awaitJoin(name)
				return deferred // the node has not joined yet
			}
			if maps.Equal(n.OrchestratorLabels, w.event.GetNodeLabelled().Labels) {
				return f.noteForAgent(view, n, w)
			}
			if f.isPromoted(view, n, w.event.GetNodeLabelled().Labels) {
				return &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}}
			}
			return payload(w)
		},
	}
}

// isPromoted reports whether a worker without endpoints gets a label that lets it vote. kubeadm sets its label
// after the node has started its pods. Only a new member may vote, so the node is removed, and its agent joins again.
func (f *Follower) isPromoted(view fsm.View, n *fsm.Node, labels map[string]string) bool {
	label := f.Client.voterLabel
	if !label.Selects(labels) || label.Selects(n.OrchestratorLabels) || !n.Worker || len(n.OrchestratorLabels) == 0 {
		return false
	}
	for e := range view.Endpoints() {
		if e.Node == n.Name {
			return false
		}
	}
	return true
}

// announcesRemoval reports whether an autoscaler is about to remove a node that has a taint. Karpenter has used the
// second key before its version 1.
func announcesRemoval(t corev1.Taint) bool {
	return slices.Contains([]string{scaleDownTaint, "karpenter.sh/disrupted", "karpenter.sh/disruption"}, t.Key)
}

// goneFor is how long a node must be without a Node object before it is removed.
const goneFor = time.Minute

// removeGone removes nodes whose Node object was deleted, for example because the cloud has removed the
// machine. Their endpoints are removed, too. A node that still answers stays: after a restore from a backup,
// the API server may not have its Node object until the kubelet creates it again.
func (f *Follower) removeGone(ctx context.Context, nodes *source, epoch uint64) {
	since := map[string]time.Time{}
	for timing.Sleep(ctx, timing.Paced(goneFor/4, recorded.Present.Len(f.Log.View()))) {
		gone := goneNodes(nodes, f.Log.View())
		maps.DeleteFunc(since, func(name string, _ time.Time) bool { return !slices.Contains(gone, name) })
		var silent []string
		for _, name := range gone {
			if _, ok := since[name]; !ok {
				since[name] = time.Now()
			}
			if time.Since(since[name]) < goneFor {
				continue
			}
			if silent == nil {
				silent = f.Silent(ctx)
			}
			if !slices.Contains(silent, name) {
				continue
			}
			f.Logger.Info("removing a silent node that was deleted in Kubernetes", "node", name)
			e := &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}}
			if err := f.append(ctx, []change{{Event: e, source: nodes, name: name}}, epoch); err != nil {
				f.Logger.Warn("cannot remove the node yet", "node", name, "error", err)
			}
		}
	}
}

// goneNodes returns the nodes whose Node object was deleted.
func goneNodes(nodes *source, view fsm.View) (gone []string) {
	if !nodes.ready() {
		return nil
	}
	there := map[string]bool{}
	nodes.each(func(name string, _ *desired) { there[name] = true })
	for n := range view.Nodes() {
		if !n.Left && len(n.OrchestratorLabels) > 0 && !there[n.Name] {
			gone = append(gone, n.Name)
		}
	}
	return gone
}

// isOfNewNode reports whether an address belongs to a Node object that has no node in the log.
func isOfNewNode(a netip.Addr, nodes *source, view fsm.View) (found bool) {
	nodes.each(func(name string, w *desired) {
		n, ok := view.Node(name)
		isNew := !ok || n.Left
		found = found || (isNew && slices.Contains(w.addresses, a))
	})
	return found
}
