// Package server serves varve's API (api/varve/v1) over a unix socket and TLS, as gRPC, gRPC-Web and plain
// JSON over HTTP. Its handlers only authenticate callers, check requests, append events and read Views.
// Everything that changes the machine is behind the interfaces in [Config], which package agent implements.
//
// This package only connects parts. wire.go makes what several features need, and routes.go lets each feature add its
// handlers. CONTRIBUTING.md says how to add a call or a service.
package server
