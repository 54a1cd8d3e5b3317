package orchestrator

import "strings"

// ControlPlaneLabel is the label of the nodes of Kubernetes' control plane.
const ControlPlaneLabel = "node-role.kubernetes.io/control-plane"

// VoterLabel is "KEY" or "KEY=VALUE". It selects the nodes that may vote besides those of the control plane. If it is
// empty, and no node belongs to the control plane, all nodes may vote.
type VoterLabel string

// Selects reports whether a node has this label, or that of the control plane.
func (l VoterLabel) Selects(labels map[string]string) bool {
	_, control := labels[ControlPlaneLabel]
	key, want, exact := strings.Cut(string(l), "=")
	value, has := labels[key]
	matches := has && (!exact || value == want)
	return control || matches
}
