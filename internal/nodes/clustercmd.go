package nodes

import (
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in clustercmd*.go has the commands for the members of a cluster: cluster and node.

// ClusterCommand returns `varve cluster`.
func ClusterCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("cluster", "Show the cluster's health, recover it, and rotate its CA", "", "  varve cluster status")
	cmd.AddCommand(clusterStatus(conn, out), clusterRotateCA(conn, out), clusterRetireCA(conn, out))
	return cmd
}

func clusterStatus(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ClusterStatusRequest
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show voters, the leader, how many nodes may fail, and problems",
		Long: `
Show who votes, who leads, how many voters may still fail, and what is wrong. The
exit code is 1 if something is wrong.

With --at or --log, it shows the nodes that the log has. The log does not say who voted or
led, and who was healthy.`,
		Example: "  varve cluster status\n  varve cluster status -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			resp, err := c.Cluster.Status(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			s := resp.Msg
			if err := out.Print(s, func() {
				showCluster(out, s)
				showClusterNodes(out, s)
			}); err != nil {
				return err
			}
			return report.Exit(finding.Report{Broken: len(s.Problems) > 0})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func showCluster(out *output.Printer, s *varvev1.ClusterStatusResponse) {
	if out.PrintMoment(s.At); s.At != nil {
		fmt.Fprintf(out.Stdout, "cluster %s at revision %d; the log does not say who voted or led, and who was healthy\n\n",
			s.Cluster, s.Revision)
		return
	}
	leader := out.Colors.Bad.Sprint("nobody")
	if s.Leader != "" {
		leader = s.Leader
	}
	fmt.Fprintf(out.Stdout, "cluster %s at revision %d, led by %s\n", s.Cluster, s.Revision, leader)
	if !s.Partial {
		fmt.Fprintf(out.Stdout, "%s, of which %d may still fail\n", human.Plural(int(s.Voters), "voter"), s.MayFail)
	}
	showRotation(out, s.CaRotation)
	for _, p := range s.Problems {
		fmt.Fprintln(out.Stdout, out.Colors.Bad.Sprint("problem: ")+p)
	}
	fmt.Fprintln(out.Stdout)
}

func showClusterNodes(out *output.Printer, s *varvev1.ClusterStatusResponse) {
	g := output.NewGrid("NAME", "ROLE", "HEALTH", "LAG", "HEARD", "ADDRESS", "VERSION", "ENDPOINT RANGES").
		Optional("ENDPOINT RANGES", "VERSION", "HEARD")
	for _, n := range s.Nodes {
		heard, lag := "-", human.Number(n.Lag)
		if s.At != nil {
			lag = "-"
		}
		if n.HeardUnixNs > 0 {
			heard = human.Duration(time.Since(time.Unix(0, n.HeardUnixNs)).Round(100*time.Millisecond)) + " ago"
		}
		g.Add(n.Name, human.OrDash(n.Role), render.HealthOf(out, n), lag, heard, human.OrDash(n.Address),
			human.OrDash(n.Version), human.OrDash(strings.Join(n.EndpointCidrs, " ")))
	}
	out.PrintGrid(g, "no nodes")
}
