package logcmd

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// comparePeers compares the log and state of the connected node with those of all others, and prints the
// differences.
func comparePeers(ctx context.Context, out *output.Printer, c *api.Client) error {
	resp, err := c.Cluster.Compare(ctx, connect.NewRequest(&varvev1.CompareRequest{}))
	if err != nil {
		return err
	}
	r := resp.Msg
	var answer finding.Report
	differ := 0
	for _, n := range r.Nodes {
		switch {
		case n.Problem == "":
		case len(n.Chain) > 0:
			differ++
		default:
			answer.Add(finding.Gap{Kind: finding.NotTested, Name: "of node " + n.Name, Nodes: []string{n.Name}, Detail: n.Problem})
		}
	}
	answer.Broken = differ > 0
	return report.PrintBeside(out, r, answer, func() {
		g := output.NewGrid("NODE", "REVISION", "BESIDE "+strings.ToUpper(r.Node))
		for _, n := range r.Nodes {
			g.Add(n.Name, human.Number(n.Revision), comparison(out, n))
		}
		out.PrintGrid(g, "there is no other node")
		if differ > 1 && differ == len(r.Nodes) {
			fmt.Fprintf(out.Stdout, "\nall others differ, so %s is probably the wrong one; run the command on another node, too\n", r.Node)
		}
	})
}

func comparison(out *output.Printer, n *varvev1.ComparedNode) string {
	if n.Problem == "" {
		return out.Colors.Good.Sprint("the same events and state")
	}
	text := out.Colors.Bad.Sprint(n.Problem)
	if n.DiffersSince > 0 {
		text += fmt.Sprintf(", since revision %d", n.DiffersSince)
	}
	if len(n.Tables) > 0 {
		text += ", in the tables of " + strings.Join(n.Tables, ", ")
	}
	return text
}
