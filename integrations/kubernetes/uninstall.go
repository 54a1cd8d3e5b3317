package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/internal/timing"
)

// FinishUninstall waits until the DaemonSet varve-cleanup has run on each node that had varve, and removes what
// agents have written to Kubernetes. It returns the nodes that do not answer. The Secret and the Nodes' annotations lead
// to the history, so they stay unless forget is set.
func (c *Client) FinishUninstall(ctx context.Context, forget bool) (skipped []string, err error) {
	nodes, waiting, err := c.uncleaned(ctx)
	for len(waiting) > 0 || err != nil {
		if !timing.Sleep(ctx, pause) {
			return nil, errors.Join(err, fmt.Errorf("varve is not removed from the nodes %s; see the logs of the pods of daemonset/varve-cleanup", strings.Join(waiting, ", ")))
		}
		nodes, waiting, err = c.uncleaned(ctx)
	}
	var errs []error
	done := func(err error) {
		if !apierrors.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	for i := range nodes {
		n := &nodes[i]
		if !answers(n) {
			skipped = append(skipped, n.Name)
		}
		for _, condition := range n.Status.Conditions {
			if condition.Reason == reasonUp || condition.Type == conditionStuck {
				body := fmt.Appendf(nil, `{"status": {"conditions": [{"type": %q, "$patch": "delete"}]}}`, condition.Type)
				done(c.core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(n.Name).SubResource("status").Body(body).Do(ctx).Error())
			}
		}
		if forget {
			body := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: null}}}`, markAnnotation)
			done(c.core.Patch(types.MergePatchType).Resource("nodes").Name(n.Name).Body(body).Do(ctx).Error())
		}
	}
	for _, name := range []string{followerLease, warnerLease} {
		done(c.coordination.Delete().Namespace(c.namespace).Resource("leases").Name(name).Do(ctx).Error())
	}
	if forget {
		done(c.core.Delete().Namespace(c.namespace).Resource("secrets").Name(secretName).Do(ctx).Error())
	}
	return skipped, errors.Join(errs...)
}

// uncleaned returns the nodes on which varve has run, and the names of those that answer and still have it.
func (c *Client) uncleaned(ctx context.Context) (ran []corev1.Node, waiting []string, err error) {
	var nodes corev1.NodeList
	var pods corev1.PodList
	if err := errors.Join(c.core.Get().Resource("nodes").Do(ctx).Into(&nodes),
		c.core.Get().Namespace(c.namespace).Resource("pods").Param("labelSelector", "k8s-app=varve-cleanup").Do(ctx).Into(&pods)); err != nil {
		return nil, nil, err
	}
	clean := map[string]bool{}
	for i := range pods.Items {
		clean[pods.Items[i].Spec.NodeName] = pods.Items[i].Status.Phase == corev1.PodRunning
	}
	for i := range nodes.Items {
		n := &nodes.Items[i]
		if m := machineOf(n); m.Ran || m.Mark != nil {
			if ran = append(ran, *n); !clean[n.Name] && answers(n) {
				waiting = append(waiting, n.Name)
			}
		}
	}
	return ran, waiting, nil
}

// answers reports whether a node's kubelet reports. Without a network it says that the node is not ready.
func answers(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
	})
}
