// Package reconcile has the loop that is the product: it takes each new state of the log, computes the node's tables
// from it, and makes the kernel equal to them. [Loop] decides when, kernel.go what is written in which order, and
// [Grower] when the maps need more room. What gets no room ends in a [Lockdown].
//
// projections/cost.go counts a policy table before it is built (ADR 164). If the table gets no room, lockdown.go denies the traffic of
// its endpoints, and gaps.go records that for audits (ADR 121). If a map is nearly full, growth.go doubles it, and bpf/resize.go
// replaces it under traffic (ADR 57).
package reconcile
