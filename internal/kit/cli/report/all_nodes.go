package report

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/verdict/finding"
)

// AddAllNodes adds the flag --all-nodes. entries is the word for what the command shows.
func AddAllNodes(cmd *cobra.Command, to *bool, entries string) {
	cmd.Flags().BoolVarP(to, "all-nodes", "A", false, "show the "+entries+" of all nodes; exit code 4 if one does not answer")
}

// ReceiveOwn is like calls.Receive, for the entries of one node. If the cluster has others, it first tells people so on
// standard error.
func ReceiveOwn[T any](
	ctx context.Context, out *output.Printer, stream *connect.ServerStreamForClient[T], follows bool, fn func(*T) error,
) error {
	h := stream.ResponseHeader()
	nodes, err := strconv.Atoi(h.Get(api.NodesHeader))
	hasOthers := err == nil && nodes > 1
	if hasOthers && out.Format == output.Table && h.Get(api.NodeHeader) != recorded.Node {
		fmt.Fprintln(out.Stderr, out.Colors.Dim.Sprintf("Showing node %s, one of %d; --all-nodes shows all", h.Get(api.NodeHeader), nodes))
	}
	return calls.Receive(ctx, stream, follows, fn)
}

// WithCoverage is a message of a stream for all nodes.
type WithCoverage[T any] interface {
	*T
	GetCoverage() *varvev1.Coverage
}

// ReceiveAll is like calls.Receive, for the entries of all nodes. It prints the coverage on standard error, and then how it
// changes. The last one decides the exit code.
func ReceiveAll[T any, M WithCoverage[T]](
	ctx context.Context, out *output.Printer, stream *connect.ServerStreamForClient[T], follows bool, fn func(M) error,
) error {
	var last *varvev1.Coverage
	err := calls.Receive(ctx, stream, follows, func(m *T) error {
		c := M(m).GetCoverage()
		if c == nil {
			return fn(m)
		}
		if last == nil {
			Write(out, out.Stderr, coverage.Report(c))
		} else {
			writeChanges(out, last, c)
		}
		last = c
		return nil
	})
	if err != nil {
		return err
	}
	if last == nil && ctx.Err() == nil {
		return errors.New("the agent's answer has ended without saying which nodes it covers")
	}
	return Exit(coverage.Report(last))
}

// writeChanges says which nodes have failed, are back, have joined or have left.
func writeChanges(out *output.Printer, before, after *varvev1.Coverage) {
	was := map[string]*varvev1.NodeCoverage{}
	for _, n := range before.GetNodes() {
		was[n.Node] = n
	}
	for _, n := range after.GetNodes() {
		switch old := was[n.Node]; {
		case n.Problem != "" && old.GetProblem() == "":
			Write(out, out.Stderr, finding.NewReport(finding.Gap{Kind: finding.NodeSilent, Nodes: []string{n.Node}, Detail: n.Problem}))
		case old == nil:
			fmt.Fprintf(out.Stderr, "Node %s has joined\n", n.Node)
		case n.Problem == "" && old.Problem != "":
			fmt.Fprintf(out.Stderr, "Node %s answers again\n", n.Node)
		}
		delete(was, n.Node)
	}
	for _, n := range before.GetNodes() {
		if was[n.Node] != nil {
			fmt.Fprintf(out.Stderr, "Node %s has left\n", n.Node)
		}
	}
}

// NodeColumn is the column for the node. It is as wide as the longest name so far.
type NodeColumn struct{ width int }

// Cell returns the name of a node, padded to the width of the column.
func (c *NodeColumn) Cell(node string) string {
	c.width = max(c.width, len(node))
	return fmt.Sprintf("%-*s ", c.width, node)
}
