// Package servicespec converts Kubernetes' Service and EndpointSlice to events and back. It fills
// in all defaults, so that events have no optional fields with a hidden meaning.
//
// When a LoadBalancer Service is applied, fsm/allocate.go gives it a VIP. The package fitness says which nodes can serve it, and the
// leader chooses its owner (internal/l2/owners). bpf/include/uplink/l2.h and internal/bgp announce it.
//
// If the log gets no EndpointSlices, or has no leader, the package service watches them, probes the nodes of backends, and lays the
// results over the View (ADR 127).
//
// If a pod has a hostPort, fsm/host_port.go says who gets each address, and projections/host_ports.go makes frontends of it (ADR 142).
package servicespec
