package nodes

import (
	"context"
	"fmt"
	"time"
)

// CheckName is the name of the check in `varve status`.
const CheckName = "duplicate"

// Strangers are not authenticated, so they count only after so many calls, over so much time.
const (
	strangerCalls = 3
	strangerSpan  = 10 * time.Second
)

// Check fails while two machines claim one node. Its message has no text of a caller.
func (g *TwinGuard) Check(context.Context) (string, error) {
	return "no other machine claims to be this node", g.problem(time.Now())
}

func (g *TwinGuard) problem(now time.Time) error {
	const remedy = "start its agent with --reset and the line that `varve token create` prints in the older cluster"
	if at := g.duplicates.list(now, 1, 0); at != "" {
		return fmt.Errorf("the machine at %s is a duplicate of node %s, with a copy of its state directory; this machine stays the node. "+
			"Stop the agent there, or empty its state directory and join it under another name", at, g.Node)
	}
	if from := g.strangers.list(now, strangerCalls, strangerSpan); from != "" {
		return fmt.Errorf("nodes of another cluster keep calling this node by its name %s, "+
			"from %s, but it has created a new cluster without their policies. "+
			"If this machine was installed again, %s. If it was their only voter, restore its backup", g.Node, from, remedy)
	}
	if nodes := g.namesakes.list(now, 1, 0); nodes != "" {
		return fmt.Errorf("node %s has created another cluster, without the policies of this one. If that machine was installed again, %s. "+
			"If it was the only voter, restore its backup. If it has left for good, run `varve node remove`", nodes, remedy)
	}
	return nil
}
