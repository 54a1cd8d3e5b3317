package service

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
)

func serviceSpread(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := new(varvev1.SpreadAddressesRequest)
	cmd := out.WithFlag(&cobra.Command{
		Use:   "spread",
		Short: "Spread the L2-announced VIPs evenly over the nodes",
		Long: `
Move VIPs that are announced with ARP and NDP, until the nodes that can serve them
own about equally many. A VIP never moves for balance by itself, so use this after
nodes have joined or come back. Open TCP connections continue through the previous owner.` + report.ChangeHelp,
		Example: "  varve service spread --dry-run\n  varve service spread",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return report.Change(out, cmd, c.Cluster.SpreadAddresses, req, func(r *varvev1.SpreadAddressesResponse) {
				g := output.NewGrid("ADDRESS", "FROM", "TO")
				for _, m := range r.Moves {
					g.Add(m.Address, m.From, m.To)
				}
				out.PrintGrid(g, "no move would spread the addresses more evenly")
				if r.Revision != 0 {
					fmt.Fprintf(out.Stdout, "moved at revision %d\n", r.Revision)
				} else if len(r.Moves) > 0 {
					fmt.Fprintln(out.Stdout, "dry run: nothing has moved")
				}
			})
		}),
	})
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "only show the moves")
	return cmd
}
