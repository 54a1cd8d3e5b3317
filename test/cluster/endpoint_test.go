package cluster

import (
	"strings"
	"testing"
)

// A voter changes the endpoint of a worker, but a worker changes none of a voter.
func TestEndpointChangesAtAnyNode(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2", "--voter=false")
	w.run(n1, "db")
	w.run(n2, "web")

	w.VarveLine(n1, "endpoint label web tier=front")
	w.Prints(n1, "endpoint get web", "tier=front")
	w.Prints(n1, "endpoint config web PolicyAuditMode=Enabled", "Enabled")
	w.Prints(n2, "endpoint config web", "Enabled")
	w.Prints(n1, "log tail --actor via=n1", "endpoint-updated", "root")
	if out, code := w.exitOf(n2, "endpoint", "label", "db", "tier=back"); code == 0 || !strings.Contains(out, "call a voter") {
		t.Errorf("at a worker, exit code %d: %s", code, out)
	}
}
