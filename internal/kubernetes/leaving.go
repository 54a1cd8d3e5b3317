package kubernetes

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// scaleDownTaint is what the cluster autoscaler puts on a node before it removes the machine.
const scaleDownTaint = "ToBeDeletedByClusterAutoscaler"

// Leaving reports whether a node is being deleted, so that load balancers should stop using it. The answer comes
// from the API server's cache.
func (c *Client) Leaving(ctx context.Context, name string) (bool, error) {
	var n corev1.Node
	if err := c.core.Get().Resource("nodes").Name(name).Param("resourceVersion", "0").Do(ctx).Into(&n); err != nil {
		return false, fmt.Errorf("node %s: %w", name, err)
	}
	return isLeaving(&n), nil
}

func isLeaving(n *corev1.Node) bool {
	return n.DeletionTimestamp != nil || slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == scaleDownTaint })
}
