package cli

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// comparePeers compares the log and state of the connected node with those of all others, and prints the
// differences.
func (a *app) comparePeers(ctx context.Context, c *api.Client) error {
	resp, err := c.Cluster.Compare(ctx, connect.NewRequest(&varvev1.CompareRequest{}))
	if err != nil {
		return err
	}
	r := resp.Msg
	problems, differ := 0, 0
	for _, n := range r.Nodes {
		if n.Problem != "" {
			problems++
		}
		if n.DiffersSince > 0 || len(n.Tables) > 0 { // a node that does not answer proves nothing
			differ++
		}
	}
	if err := a.print(r, func() {
		g := newGrid("NODE", "REVISION", "BESIDE "+strings.ToUpper(r.Node))
		for _, n := range r.Nodes {
			g.add(n.Name, number(n.Revision), a.comparison(n))
		}
		a.printGrid(g, "there is no other node")
		if differ > 1 && differ == len(r.Nodes) {
			fmt.Fprintf(a.stdout, "\nall others differ, so %s is probably the wrong one; run the command on another node, too\n", r.Node)
		}
	}); err != nil {
		return err
	}
	if problems > 0 {
		return errNo
	}
	return nil
}

func (a *app) comparison(n *varvev1.ComparedNode) string {
	if n.Problem == "" {
		return a.colors.good.Sprint("the same events and state")
	}
	out := a.colors.bad.Sprint(n.Problem)
	if n.DiffersSince > 0 {
		out += fmt.Sprintf(", since revision %d", n.DiffersSince)
	}
	if len(n.Tables) > 0 {
		out += ", in the tables of " + strings.Join(n.Tables, ", ")
	}
	return out
}
