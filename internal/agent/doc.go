// Package agent connects the parts of a node: the log, the projections, the dataplane, the endpoints and the
// API. It decides in which order they start and stop. wire.go has that order, and features.go one line for each
// feature. The parts themselves are in the packages below internal, which test them alone.
//
// wire.go has the order of the start, and features.go a line for each part (ADR 78). recorder.go takes the steps that need no kernel
// (ADR 137).
package agent
