package nodes

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// WorkerStatus returns the check of a node that never votes. It fails if the node has got a label that lets it vote.
func WorkerStatus(node string, label orchestrator.VoterLabel, view func() fsm.View) component.Component {
	const remedy = "drain it and run `kubectl varve node remove %s`, and it joins again by itself"
	return component.Status("role", func(context.Context) (string, error) {
		n, ok := view().Node(node)
		if !ok || n.KubeAPIServer || !label.Selects(n.OrchestratorLabels) {
			return "a worker, which never votes", nil
		}
		if _, control := n.OrchestratorLabels[orchestrator.ControlPlaneLabel]; !control {
			return "", fmt.Errorf("this node has the label %s, but has joined as a worker, so it cannot vote; "+remedy, label, node)
		}
		return "", fmt.Errorf("this node belongs to the control plane, but has joined as a worker: "+
			"it cannot vote, and policies do not take it for kube-apiserver; "+remedy, node)
	})
}
