package kubernetes

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// agentPods selects the pods of the agents.
const agentPods = "k8s-app=varve"

// Replaced reports whether the agent of a node ends only because its pod is replaced, as in an upgrade. That is so if the
// pod is being deleted, and the node is neither cordoned nor leaving. A machine that shuts down deletes no pod.
func (c *Client) Replaced(ctx context.Context, name string) (bool, error) {
	var n corev1.Node
	if err := c.core.Get().Resource("nodes").Name(name).Do(ctx).Into(&n); apierrors.IsUnauthorized(err) || apierrors.IsForbidden(err) {
		return false, nil // varve is being uninstalled, and its rights have gone first
	} else if err != nil {
		return false, fmt.Errorf("node %s: %w", name, err)
	}
	if n.Spec.Unschedulable || isLeaving(&n) {
		return false, nil
	}
	var pods corev1.PodList
	err := c.core.Get().Resource("pods").Param("fieldSelector", "spec.nodeName="+name).Param("labelSelector", agentPods).Do(ctx).Into(&pods)
	if err != nil {
		return false, fmt.Errorf("pods of node %s: %w", name, err)
	}
	return slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil }), nil
}
