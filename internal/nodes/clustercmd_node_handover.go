package nodes

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

func nodeHandOver(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "hand-over",
		Short: "Move the VIPs that this node announces to other nodes",
		Long: `
Move the VIPs that this node announces with ARP and NDP to other nodes,
and wait until those announce them. Withdraw its BGP routes to the services that other nodes
can serve. Use it before the machine loses its network. The node gets no VIP until its
agent starts again.`,
		Example: "  varve node hand-over",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.HandOver, &varvev1.HandOverRequest{}, func(r *varvev1.HandOverResponse) {
				fmt.Fprintf(out.Stdout, "node %s has handed over %d addresses, and gets none until its agent starts again\n", r.Node, r.Moved)
				if r.Withdrawn > 0 {
					fmt.Fprintf(out.Stdout, "it has withdrawn %d prefixes from BGP\n", r.Withdrawn)
				}
			})
		}),
	})
}
