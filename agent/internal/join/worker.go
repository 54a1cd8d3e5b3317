package join

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/fsm"
)

const controlPlaneLabel = "node-role.kubernetes.io/control-plane"

// WorkerStatus returns the check of a node that never votes. It fails if the node has become part of Kubernetes' control plane.
func WorkerStatus(node string, view func() fsm.View) part.Part {
	return part.Status("role", func(context.Context) (string, error) {
		if n, ok := view().Node(node); ok && !n.KubeAPIServer {
			if _, has := n.OrchestratorLabels[controlPlaneLabel]; has {
				return "", fmt.Errorf("this node belongs to the control plane, but has joined as a worker: it cannot vote, and policies do not take it for kube-apiserver; "+
					"drain it and run `kubectl varve node remove %s`, and it joins again by itself", node)
			}
		}
		return "a worker, which never votes", nil
	})
}
