package cluster

import (
	"strings"
	"testing"
)

// Without --since, `varve observe` shows the newest flows. It must say if a gap may hide some of them.
func TestNewestFlowsNameTheirGaps(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1 := w.nodes[0]
	if out := w.Varve(n1, "observe"); out != "" {
		t.Errorf("a new record has %s", out)
	}
	client, web, late := w.run(n1, "client"), w.run(n1, "web"), w.run(n1, "late")
	w.speaks("before the gap", client.NS, web.addrs...)
	w.Prints(n1, "observe --to-pod web", "FORWARDED")
	n1.Agent.Stop()
	w.Start(n1)
	w.speaks("after the gap", client.NS, late.addrs...)
	w.Prints(n1, "observe --to-pod late", "FORWARDED")
	for command, want := range map[string]int{
		"observe":                               1,
		"observe --verdict DROPPED":             1,
		"observe --to-pod web --last 1":         1,
		"observe --to-pod web --last 1 -o json": 0,
		"observe --to-pod late --last 1":        0,
	} {
		out, code := w.exitOf(n1, strings.Fields(command)...)
		if code != 0 || strings.Count(out, "no agent was running")+strings.Count(out, `"gap"`) != want {
			t.Errorf("%s ends with %d, and should name %d gaps: %s", command, code, want, out)
		}
	}
}
