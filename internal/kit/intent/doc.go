// Package intent turns the connections that were seen into the policies that were meant (ADR 176). It reads nothing.
//
//	drop      scanners, attempts without an answer, what is gone, and what was closed since (noise.go, gone.go, closed.go)
//	widen     the rules that the next client or pod would break (dns.go, public.go, outside.go, nodes.go, hubs.go, canaries.go)
//	wait      for the workloads that have not run yet (unseen.go)
//	write     what a folder lacks into its files (folder*.go, render.go)
//
// No step opens what the policies in force have closed (cluster.go).
package intent
