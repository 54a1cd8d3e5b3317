package conclude

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cmd/varve/internal/exit"
	"github.com/varve-net/varve/internal/model/finding"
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
		{Answer{Doubts: doubts}, exit.Incomplete},
		{Answer{No: true, Doubts: doubts}, exit.Incomplete},
		{Answer{Final: true, Doubts: doubts}, exit.No},
	} {
		if got := codeOf(t, c.Answer); got != c.want {
			t.Errorf("%v: got %d, want %d", c.Answer, got, c.want)
		}
	}
	lines := Answer{Doubts: doubts}.Lines()
	if len(lines) != 1 || !strings.HasPrefix(lines[0], "INCOMPLETE: node n2 does not answer: it is") || strings.Contains(lines[0], "\n") {
		t.Errorf("got %q", lines)
	}
}

func TestReplayOfAnEarlierRelease(t *testing.T) {
	silent := &varvev1.Coverage{Incomplete: true, Nodes: []*varvev1.NodeCoverage{{Node: "n2", Problem: "dead"}}}
	gone := &varvev1.Coverage{FlowsGone: true}
	unknown := []*varvev1.AuditReplayGroup{{Missing: []string{"effect of Service db"}}}
	file := &varvev1.AuditReplayRequest{Manifest: "{}", Apply: new(varvev1.ApplyObjectsRequest)}
	for name, c := range map[string]struct {
		request  *varvev1.AuditReplayRequest
		response *varvev1.AuditReplayResponse
		want     int
	}{
		"nothing differs":       {file, &varvev1.AuditReplayResponse{}, exit.Yes},
		"a node is silent":      {file, &varvev1.AuditReplayResponse{Coverage: silent, DifferingFlows: 1}, exit.Incomplete},
		"flows are gone":        {file, &varvev1.AuditReplayResponse{Coverage: gone}, exit.Incomplete},
		"but one differs":       {file, &varvev1.AuditReplayResponse{Coverage: gone, DifferingFlows: 1}, exit.No},
		"it passes over a part": {file, &varvev1.AuditReplayResponse{UndecidedGroups: unknown}, exit.Incomplete},
		"it ignores a folder":   {&varvev1.AuditReplayRequest{Apply: file.Apply}, &varvev1.AuditReplayResponse{Node: "n1"}, exit.Incomplete},
	} {
		if got := codeOf(t, Replay(c.request, c.response)); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
