package orchestrator

// NotReadyTaint is the default key of the taint that keeps pods away from a new node until varve runs there. So no other
// network connects its first pods. The administrator adds it to new nodes, as with Cilium.
const NotReadyTaint = "node.cilium.io/agent-not-ready"
