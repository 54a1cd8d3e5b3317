package replay

import (
	"fmt"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func part(client, server string, atServer bool, events uint64, last int64, because string) *varvev1.ReplayNodeResult {
	return &varvev1.ReplayNodeResult{Shares: []*varvev1.ReplayShare{{
		ClientNode: client, ServerNode: server, AtServer: atServer, Flows: 1, Events: events,
		Groups: []*varvev1.AuditReplayGroup{
			{From: "web", To: "db", Was: "allowed", Is: "denied", Because: because, Flows: 1, Events: events, LastUnixNs: last},
		},
	}}}
}

func TestEachConnectionCountsOnce(t *testing.T) {
	type parts = []*varvev1.ReplayNodeResult
	for name, c := range map[string]struct {
		parts parts
		want  string
	}{
		"both ends":                   {parts{part("a", "b", false, 3, 10, "x"), part("a", "b", true, 3, 11, "x")}, "1 3 [x 3 11]"},
		"the client's node is silent": {parts{part("a", "b", true, 3, 11, "x")}, "1 3 [x 3 11]"},
		"a summary at one end": {
			parts{part("a", "*", false, 5, 10, "x"), part("a", "b", true, 3, 9, "x"), part("a", "c", true, 2, 9, "x")}, "2 5 [x 5 10]",
		},
		"the client's record has a gap": {
			parts{part("a", "b", false, 1, 12, "x"), part("a", "b", true, 3, 11, "x")}, "1 3 [x 3 12]",
		},
		"a log that lags gives another reason": {parts{part("a", "b", false, 3, 10, "x"), part("a", "b", true, 3, 10, "y")}, "1 3 [x 3 10]"},
		"clients on two nodes and outside": {
			parts{part("a", "b", false, 3, 10, "x"), part("c", "b", true, 2, 10, "x"), part("", "b", true, 1, 10, "x")}, "3 6 [x 6 10]",
		},
	} {
		r := sumNodeResults(c.parts)
		got := fmt.Sprint(r.Flows, r.Events)
		for _, g := range r.Groups {
			got += fmt.Sprintf(" [%s %d %d]", g.Because, g.Events, g.LastUnixNs)
		}
		if got != c.want || r.DifferingEvents != r.Events {
			t.Errorf("%s: got %s with %d differing events, want %s", name, got, r.DifferingEvents, c.want)
		}
	}
}
