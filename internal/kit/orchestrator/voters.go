package orchestrator

import (
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
)

// ControlPlaneLabel is the label of the nodes of Kubernetes' control plane.
const ControlPlaneLabel = "node-role.kubernetes.io/control-plane"

// ZoneLabel is the label with the zone of a node.
const ZoneLabel = "topology.kubernetes.io/zone"

// VoterLabel is "KEY" or "KEY=VALUE". It selects the nodes that may vote besides those of the control plane. If it is
// empty, and no node belongs to the control plane, any node may get a vote, and has a voter's rights only then.
type VoterLabel string

// Selects reports whether a node has this label, or that of the control plane.
func (l VoterLabel) Selects(labels map[string]string) bool {
	_, control := labels[ControlPlaneLabel]
	key, want, exact := strings.Cut(string(l), "=")
	value, has := labels[key]
	matches := has && (!exact || value == want)
	return control || matches
}

var apiServers = index.Nodes(func(n *fsm.Node) bool { return n.KubeAPIServer })

// NeedsVote reports whether a node has a voter's rights only while it votes, because no label selects the nodes that may.
func (l VoterLabel) NeedsVote(view fsm.View, n *fsm.Node) bool {
	return l == "" && apiServers.Len(view) == 0 && !l.Selects(n.OrchestratorLabels)
}
