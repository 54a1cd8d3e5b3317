package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// slowestListed is how many tests the report lists with their times.
const slowestListed = 20

// durations has the time of each top-level test that has ended.
type durations struct {
	seconds map[testKey]float64
}

// add takes note of a test's end. The time of a test does not include its parallel subtests, so a test counts as at
// least as slow as each of its subtests.
func (d *durations) add(e event) {
	if e.Test == "" || (e.Action != "pass" && e.Action != "fail") {
		return
	}
	if d.seconds == nil {
		d.seconds = map[testKey]float64{}
	}
	top, _, _ := strings.Cut(e.Test, "/")
	key := testKey{e.Package, top}
	d.seconds[key] = max(d.seconds[key], e.Elapsed)
}

// print lists the slowest tests, the slowest first.
func (d *durations) print(w io.Writer) {
	tests := slices.SortedFunc(maps.Keys(d.seconds), func(a, b testKey) int {
		return cmp.Or(cmp.Compare(d.seconds[b], d.seconds[a]), cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.test, b.test))
	})
	if len(tests) > 0 {
		fmt.Fprintln(w, "\nslowest tests:")
	}
	for _, t := range tests[:min(len(tests), slowestListed)] {
		fmt.Fprintf(w, "  %6.1f s  %s %s\n", d.seconds[t], t.pkg, t.test)
	}
}
