// Package service runs load balancing on a node: Services, health checks and host ports, with their API and commands. servicespec reads
// the manifests of Services and of VIPs.
package service
