// Package nodes makes a machine a node of a cluster, and keeps it one. clusterapi*.go and clustercmd*.go serve users, and peerapi*.go
// other nodes.
//
// When a node starts, join*.go reads its directory, internal/reconcile enforces the host's policies, and boot.go decides what
// happens next (ADR 125).
//
// When a node dies, its containers are gone, and traffic between all others continues. The nodes report to the leader every two seconds
// (cluster/member). If one is silent, the leader and another node probe its machine. The event node-assessed then takes its backends
// out of all services (internal/l2/owners/assess.go). Raft's election replaces a dead leader. After ten minutes another node gets the
// vote of a dead voter. The node's endpoints and addresses stay in the log until `varve node remove` (fsm/apply_node.go).
//
// When Kubernetes deletes the voters, heal.go begins a new epoch (ADR 71). If only workers have the log, handover*.go copies it to a
// node that may vote (ADR 128).
package nodes
