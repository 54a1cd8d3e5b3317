// Package kubernetes copies pods, namespaces, policies and services from Kubernetes into varve's log. One
// node does this for the whole cluster: it watches the API server, and appends the differences. All other
// nodes only read the log, so they hardly need the API server.
//
// Only this package imports Kubernetes' libraries. It uses the REST client, the reflector and the types of
// five API groups. The typed clients are not used, since they would add the types of all groups to the
// binary.
//
// A pod is appended after all older policies (fence.go), and the CNI plugin waits for that (ADR 104).
package kubernetes
