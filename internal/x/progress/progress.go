// Package progress lets long work say how far it is. A command shows the last report while it waits.
package progress

import "sync/atomic"

// Step is the state of some work.
type Step struct {
	What        string // such as "events replayed"
	Done, Total int    // Total is 0 if it is not known
}

var last atomic.Pointer[Step]

// Report replaces the last report. It costs one small allocation.
func Report(what string, done, total int) { last.Store(&Step{what, done, total}) }

// Take returns the last report since the call before; nil if there is none.
func Take() *Step { return last.Swap(nil) }
