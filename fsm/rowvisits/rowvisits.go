// Package rowvisits counts the rows that long scans of the state visit, by caller. The counts change no result. They show
// work that grows with the cluster.
package rowvisits

import (
	"runtime"
	"strings"
	"sync"
)

// Least is the length of the shortest scan that counts. Finding the caller costs about as much as such a scan.
const Least = 64

// stack is deep enough to leave the iterators of a table.
type stack [12]uintptr

var visits = struct {
	sync.Mutex
	by map[stack]int
}{by: map[stack]int{}}

// Add counts a scan that has ended.
func Add(rows int) {
	if rows < Least {
		return
	}
	var at stack
	runtime.Callers(2, at[:])
	visits.Lock()
	defer visits.Unlock()
	visits.by[at] += rows
}

// ByCaller returns the rows that were visited since the process began.
func ByCaller() map[string]int {
	visits.Lock()
	defer visits.Unlock()
	out := map[string]int{}
	for at, rows := range visits.by {
		out[at.callers()] += rows
	}
	return out
}

// callers names the three innermost functions that are no iterators.
func (s stack) callers() string {
	var names []string
	frames := runtime.CallersFrames(s[:])
	for more := true; more && len(names) < 3; {
		var f runtime.Frame
		f, more = frames.Next()
		name, _, _ := strings.Cut(f.Function, "[")
		name = name[strings.LastIndex(name, "/")+1:]
		isIterator := strings.Contains(f.Function, ".func") || strings.HasPrefix(name, "slices.")
		if !isIterator && name != "" {
			names = append(names, name)
		}
	}
	return strings.Join(names, "<")
}
