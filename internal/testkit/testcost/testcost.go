// Package testcost checks that work does not grow with the cluster (ADR 152).
package testcost

import (
	"testing"

	"github.com/varve-net/varve/fsm/rowvisits"
)

// Flat runs a case with two numbers of rows. It fails if the work that the case passes to count visits more of the larger one.
// The counts are those of the process, so the test must not be parallel.
func Flat(t *testing.T, run func(rows int, count func(work func()))) {
	t.Helper()
	sizes := []int{400, 1200}
	visited := []map[string]int{{}, {}}
	for i, rows := range sizes {
		run(rows, func(work func()) {
			for caller, n := range rowvisits.ByCaller() {
				visited[i][caller] -= n
			}
			work()
			for caller, n := range rowvisits.ByCaller() {
				visited[i][caller] += n
			}
		})
	}
	if len(visited[1]) == 0 {
		t.Fatal("no scan was counted, not even in the set-up")
	}
	for caller, many := range visited[1] {
		if few := visited[0][caller]; many > few*3/2 {
			t.Errorf("%s visited %d rows of %d, and %d of %d", caller, few, sizes[0], many, sizes[1])
		}
	}
}
