package agent

import (
	"context"

	"github.com/varve-net/varve/server"
)

// FindingReporter is an Orchestrator that knows which of its objects do not do what they say.
type FindingReporter interface {
	// FindingSummary names these objects in one line. It may ask the orchestrator.
	FindingSummary(ctx context.Context) string
	// FindingCounts counts them by their problem. It returns at once.
	FindingCounts() map[string]int
}

// findingLines returns the line of `varve status` about these objects. It never fails, since nothing is wrong with
// the node.
func (n *node) findingLines() []server.Check {
	f, ok := n.Orchestrator.(FindingReporter)
	if !ok {
		return nil
	}
	return []server.Check{{Name: "objects", Run: func(ctx context.Context) (string, error) { return f.FindingSummary(ctx), nil }}}
}
