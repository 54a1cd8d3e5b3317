// Package agent wires a node. wire.go has the order of its start: the log, the kernel, the loop between them, the membership and the API.
// Between these steps, features.go calls the hooks of all features (ADR 166). recorder.go takes the steps that need no kernel (ADR 137).
package agent
