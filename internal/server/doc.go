// Package server serves varve's API (api/varve/v1) over a unix socket and TLS, as gRPC, gRPC-Web and plain
// JSON over HTTP. Its handlers only authenticate callers, check requests, append events and read Views.
// Everything that changes the machine is behind the interfaces in [Config], which package agent implements.
//
// This package only connects parts. Each service is a package below internal/services, whose struct has the few things that it
// calls; wire.go sets them, and routes.go gives each service its path. Services do not import each other. What several
// of them need is in the other packages below internal. CONTRIBUTING.md says how to add a call or a service.
package server
