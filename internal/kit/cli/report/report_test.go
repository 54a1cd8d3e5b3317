package report

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/verdict/finding"
)

func TestTheExitCodeOfAReport(t *testing.T) {
	gaps := []finding.Gap{{Kind: finding.NodeSilent, Nodes: []string{"n2"}}}
	for _, c := range []struct {
		report finding.Report
		want   int
	}{
		{finding.Report{}, 0},
		{finding.NewReport(finding.Gap{Kind: finding.NoRecord}), 0},
		{finding.Report{Broken: true}, 1},
		{finding.Report{Broken: true, Gaps: gaps}, 1},
		{finding.NewReport(gaps[0]), 4},
	} {
		code := 0
		if err := Exit(c.report); err != nil {
			_, code = exit.Explain(t.Context(), err)
		}
		if code != c.want {
			t.Errorf("%+v: exit code %d, want %d", c.report, code, c.want)
		}
	}
}

func TestGapsAreListedOnOneLineEach(t *testing.T) {
	var r finding.Report
	for range 12 {
		r.Add(finding.Gap{Kind: finding.NodeSilent, Nodes: []string{"n2"}, Detail: "it is\ngone"})
	}
	var b strings.Builder
	Write(output.New(&b, &b), &b, r)
	want := strings.Repeat("INCOMPLETE: node n2 does not answer: it is gone\n", 10) + "and 2 more gaps; -o wide lists them\n"
	if b.String() != want {
		t.Errorf("got:\n%s", b.String())
	}
}

func TestAReplayThatCutsAFlowIsBrokenWhateverIsMissing(t *testing.T) {
	silent := finding.Encode(finding.Gap{Kind: finding.NodeSilent, Nodes: []string{"n2"}})
	for flows, want := range []int{finding.ExitUndecided, finding.ExitBroken} {
		if got := OfReplay(&varvev1.AuditReplayResponse{DifferingFlows: uint64(flows), Doubts: silent}).ExitCode(); got != want {
			t.Errorf("%d flows differ: exit code %d, want %d", flows, got, want)
		}
	}
}
