package cni

import (
	"context"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// addPassiveCheck adds the check "passive-nodes" to a node whose CNI plugin connects containers itself.
func addPassiveCheck(_ context.Context, n *node.Agent) error {
	if n.CNI != nil && !n.CNI.Chained() {
		n.AddStatusLine("passive-nodes", func(context.Context) (string, error) { return "none", checkPassiveNodes(n.Log.View()) })
	}
	return nil
}

// checkPassiveNodes returns an error that names the first passive node. Such a node drops the tunnel's packets for its containers.
func checkPassiveNodes(view fsm.View) error {
	for n := range view.Nodes() {
		if !n.Left && slices.Contains(n.Settings, "cni-chaining-mode="+string(cniconf.ChainPassive)) {
			return fmt.Errorf("this node's containers cannot reach those of node %s, which is passive and could not apply their ingress policy; "+
				"hand over that node's policies first (docs/start/move-from-cilium.md, step 3)", n.Name)
		}
	}
	return nil
}
