package conclude

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/verdict/finding"
)

func codeOf(t *testing.T, a Answer) int {
	if err := a.Exit(); err != nil {
		_, code := exit.Explain(t.Context(), err)
		return code
	}
	return exit.Yes
}

func TestADoubtIsNeverExitCode0(t *testing.T) {
	doubts := finding.Doubts(&finding.Finding{Kind: finding.NodeSilent, Nodes: []string{"n2"}, Detail: "it is\ngone"})
	for _, c := range []struct {
		Answer
		want int
	}{
		{Answer{}, exit.Yes},
		{Answer{No: true}, exit.No},
		{Answer{Gaps: doubts}, exit.Incomplete},
		{Answer{No: true, Gaps: doubts}, exit.Incomplete},
		{Answer{Final: true, Gaps: doubts}, exit.No},
	} {
		if got := codeOf(t, c.Answer); got != c.want {
			t.Errorf("%v: got %d, want %d", c.Answer, got, c.want)
		}
	}
	lines := Answer{Gaps: doubts}.Lines()
	if len(lines) != 1 || !strings.HasPrefix(lines[0], "INCOMPLETE: node n2 does not answer: it is") || strings.Contains(lines[0], "\n") {
		t.Errorf("got %q", lines)
	}
}

func TestReplay(t *testing.T) {
	silent := finding.Doubts(&finding.Finding{Kind: finding.NodeSilent, Nodes: []string{"n2"}, Detail: "dead"})
	gone := finding.Doubts(&finding.Finding{Kind: finding.FlowsGone})
	for name, c := range map[string]struct {
		response *varvev1.AuditReplayResponse
		want     int
	}{
		"nothing differs":  {&varvev1.AuditReplayResponse{}, exit.Yes},
		"a node is silent": {&varvev1.AuditReplayResponse{Doubts: silent, DifferingFlows: 1}, exit.Incomplete},
		"flows are gone":   {&varvev1.AuditReplayResponse{Doubts: gone}, exit.Incomplete},
		"but one differs":  {&varvev1.AuditReplayResponse{Doubts: gone, DifferingFlows: 1}, exit.No},
	} {
		if got := codeOf(t, Replay(c.response)); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
