package convert

import (
	"strings"
	"testing"
)

// Problems that a node reports cannot affect an admin's terminal or fill the leader's memory.
func TestProblemsOfOtherNodesAreLegible(t *testing.T) {
	got := Problems([]string{"disk: full", "\x1b[2J\x1b]0;owned\a", strings.Repeat("ä", maxProblemBytes), "\xff"})
	if got[0] != "disk: full" || strings.ContainsAny(got[1], "\x1b\a") || len(got[2]) > maxProblemBytes || got[3] != "" {
		t.Errorf("%q", got)
	}
	if n := len(Problems(make([]string, 1000))); n != maxProblems {
		t.Errorf("%d problems are kept, want %d", n, maxProblems)
	}
}
