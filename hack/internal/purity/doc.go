// Package purity reports code in pure packages that can give different results for the same input. All
// replicas apply the same log, and must get the same state. So the result of a pure package may depend only
// on its arguments: not on a clock, the scheduler, memory addresses or the order of a map.
//
// # Where the rules are
//
// hack/internal/archtest has the rules for imports, the list of pure packages (archtest.Pure), and the packages
// that these may not import (for clocks, files, sockets, random numbers). It reads only the import lines of
// files, also of those for other systems.
//
// This analyser uses the same lists, so that editors and `make lint` also report these imports. It also
// checks the code itself: imports whose results differ between two runs (runtimeImports), goroutines, select,
// printed memory addresses, and map order.
//
// The rules do not apply to tests and *.pb.go. A subfolder of a pure package is pure only if archtest.Pure
// also names it.
//
// # Map order
//
// A range over a map, or over maps.Keys, maps.Values or maps.All, is reported unless its body only does
// these things:
//
//   - set or delete elements of maps under the key of the range: dst[k] = f(v), delete(m, k)
//   - store one constant, any number of times: found = true
//   - add integers, or find the largest: n += v, best = max(best, v)
//   - append to a slice (s = append(s, ...)), if the next use of s is to sort it
//   - leave early, with a result that is the same in each iteration
//
// Everything that affects only the current iteration is also allowed. The analyser assumes that calls in
// expressions have no effects. It reports calls that are statements.
//
// # Exceptions
//
// If the order does not matter for a reason that the analyser does not know, write that reason on the line
// before:
//
//	//purity:ordered NewLabels sorts
//	for k, v := range labels {
//
// The reason is required. A comment without a problem on the next line is also reported. Only problems with
// map order can have exceptions.
package purity
