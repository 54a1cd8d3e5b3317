package nodes

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
)

// NodeCommand returns `varve node`.
func NodeCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("node", "List the nodes, remove one, or give it another pod CIDR", "", "  varve node list")
	cmd.Aliases = []string{"nodes"}
	cmd.AddCommand(nodeList(conn, out), nodeRemove(conn, out), nodeAddRange(conn, out), nodeHandOver(conn, out))
	return cmd
}

func nodeList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListNodesRequest
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the nodes",
		Example: "  varve node list\n  varve node list --at -1d",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Nodes.List, &req, func(r *varvev1.ListNodesResponse) {
				out.PrintMoment(r.At)
				render.ShowNodes(out, r.Nodes)
			})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func nodeRemove(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a node with its certificate, endpoints and addresses",
		Long: `
Remove a node from the cluster: its certificate, endpoints, vote and pod CIDRs end
at once, and its agent stops. Its own kernel continues to enforce the last policies. The
machine can join again with a new token.`,
		Example:           "  varve node remove rack2-7",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: complete.First(conn, complete.Nodes),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			return calls.AndPrint(out, cmd, remover{c}.remove, &varvev1.RemoveNodeRequest{Name: args[0]}, func(r *varvev1.RemoveNodeResponse) {
				fmt.Fprintf(out.Stdout, "node %s %s at revision %d\n", args[0], out.Colors.Good.Sprint("removed"), r.Revision)
			})
		}),
	})
}

func nodeAddRange(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AddNodeRangeRequest
	cmd := &cobra.Command{
		Use:   "add-range NAME [RANGE]",
		Short: "Give a node one more pod CIDR",
		Long: `
Give a node one more CIDR for its endpoints, while it runs. Without RANGE it
gets a free one from the cluster's pool. Nodes with CIDRs from the pool do this by
themselves when all their addresses are in use. The node keeps the CIDR until it is
removed.` + report.ChangeHelp,
		Example:           "  varve node add-range rack2-7\n  varve node add-range rack2-7 10.9.0.0/24",
		Args:              cobra.MatchAll(cmdline.AtLeast(1, "the NAME of a node"), cobra.MaximumNArgs(2)),
		ValidArgsFunction: complete.First(conn, complete.Nodes),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			if len(args) == 2 {
				req.EndpointCidr = args[1]
			}
			return report.Change(out, cmd, c.Cluster.AddNodeRange, &req, func(r *varvev1.AddNodeRangeResponse) {
				fmt.Fprintf(out.Stdout, "node %s has %s for its endpoints since revision %d\n", args[0], strings.Join(r.EndpointCidrs, " "), r.Revision)
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Ipv6, "ipv6", false, "without RANGE: take the CIDR from the IPv6 pool")
	return out.WithFlag(cmd)
}
