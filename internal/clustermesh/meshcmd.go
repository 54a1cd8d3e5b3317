package clustermesh

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// This file has the commands of `varve clustermesh`, which connect clusters.

// Command returns `varve clustermesh`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("clustermesh", "Connect clusters, so that they can use each other's services", `
Connect clusters: their endpoints reach each other under policy, and a service that both
have, with the annotation service.cilium.io/global: "true", has the backends of both.`,
		"  varve clustermesh invite      # in one cluster\n  varve clustermesh connect ...  # in the other, as invite printed it")
	cmd.AddCommand(clustermeshInvite(conn, out), clustermeshConnect(conn, out), clustermeshDescribe(conn, out),
		clustermeshStatus(conn, out), clustermeshExport(conn, out), clustermeshDisconnect(conn, out))
	return cmd
}

func clustermeshInvite(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.InviteClusterRequest
	var address string
	var lifetime time.Duration
	cmd := &cobra.Command{
		Use:   "invite",
		Short: "Print the command with which another cluster connects to this one",
		Long: `
Print the command with which another cluster connects to this one. Run the printed
command on a voter of the other cluster. It works once, until it expires.`,
		Example: "  varve clustermesh invite\n  varve clustermesh invite --as east --address mesh.example.com:4747",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.LifetimeNs = int64(lifetime)
			resp, err := c.Mesh.Invite(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			if address != "" {
				resp.Msg.Address = address
			}
			return out.Print(resp.Msg, func() {
				address := resp.Msg.Address
				if host, port, err := net.SplitHostPort(address); err == nil && port == trust.Port {
					address = host
				}
				fmt.Fprintf(out.Stdout, "varve clustermesh connect %s --token %s\n", address, resp.Msg.Token)
			})
		}),
	}
	cmd.Flags().StringVar(&req.Name, "as", "", "name for the other cluster here (default its own name)")
	cmd.Flags().StringVar(&address, "address", "",
		"address where the other cluster reaches this one, such as a load balancer's (default the node's)")
	cmd.Flags().Var(cmdline.Lifetime(&lifetime, time.Hour), "expires",
		"how long the other cluster can connect with the token, such as 30m or 7d")
	return out.WithFlag(cmd)
}

func clustermeshConnect(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ConnectClusterRequest
	var file string
	cmd := &cobra.Command{
		Use:   "connect ADDRESS --token TOKEN | connect -f FILE",
		Short: "Connect this cluster to another one, with its invitation",
		Long: `
Connect this cluster to one that has invited it. You can also connect without a token: run
"varve clustermesh describe" in each cluster, and give its output to this command in the
other one (-f).` + report.ChangeHelp,
		Example: "  varve clustermesh connect 192.0.2.1 --token TOKEN --as west\n  varve clustermesh connect -f west.json",
		Args:    cobra.MaximumNArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if (file == "") == (len(args) == 0 || req.Token == "") {
				return exit.Usagef("give either ADDRESS and --token, or -f")
			}
			if file != "" {
				text, err := fileargs.ReadFile(cmd.InOrStdin(), file)
				if err != nil {
					return err
				}
				req.Facts, err = mesh.ParseDescription(text)
				if err != nil {
					return fmt.Errorf("%s: %w", file, err)
				}
			} else {
				req.Address = args[0]
			}
			return report.Change(out, cmd, c.Mesh.Connect, &req, func(r *varvev1.ConnectClusterResponse) {
				how := "there, this cluster is called " + r.Called
				if r.Called == "" {
					how = "now connect this cluster there, too"
				}
				fmt.Fprintf(out.Stdout, "cluster %s connected at revision %d; %s\n", r.Name, r.Revision, how)
			})
		}),
	}
	cmd.Flags().StringVar(&req.Token, "token", "", "token that \"varve clustermesh invite\" printed in the other cluster")
	cmd.Flags().StringVar(&req.Name, "as", "", "name for the other cluster here (default its own name)")
	cmd.Flags().StringSliceVar(&req.OwnAddresses, "own-address", nil,
		"HOST:PORT where the other cluster reaches this one, such as a load balancer's, repeatable (default this cluster's nodes)")
	cmd.Flags().StringVarP(&file, "filename", "f", "",
		"file with the output of \"varve clustermesh describe\" in the other cluster, instead of address and token")
	_ = cmd.MarkFlagFilename("filename", "json")
	return out.WithFlag(cmd)
}

func clustermeshDescribe(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return &cobra.Command{
		Use:   "describe",
		Short: "Print what another cluster needs to connect with this one",
		Long: `
Print what another cluster needs to connect to this one: its CA certificate, its
addresses and its CIDRs. None of it is secret. But protect the
file in transit: whoever changes it can pretend to be this cluster.`,
		Example: "  varve clustermesh describe >east.json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			resp, err := c.Mesh.Describe(cmd.Context(), connect.NewRequest(&varvev1.DescribeClusterRequest{}))
			if err != nil {
				return err
			}
			out.Format = output.JSON
			return out.Print(resp.Msg, nil)
		}),
	}
}

func clustermeshDisconnect(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "disconnect CLUSTER",
		Short: "Disconnect another cluster",
		Long: `
Disconnect another cluster, and forget its nodes, endpoints and services. Run the same
command there as well: this cluster no longer answers it.` + report.ChangeHelp,
		Example: "  varve clustermesh disconnect west",
		Args:    cobra.ExactArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			return report.Change(out, cmd, c.Mesh.Disconnect,
				&varvev1.DisconnectClusterRequest{Name: args[0]}, func(r *varvev1.DisconnectClusterResponse) {
					fmt.Fprintf(out.Stdout, "cluster %s disconnected at revision %d\n", args[0], r.Revision)
				})
		}),
	})
}

func clustermeshExport(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "export CLUSTER [NAMESPACE...]",
		Short: "Choose which namespaces another cluster can see",
		Long: `
Choose the namespaces whose endpoints and services another cluster may know. By default it
knows all.` + report.ChangeHelp,
		Example: "  varve clustermesh export west shop payment\n  varve clustermesh export west --all",
		Args:    cobra.MinimumNArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if all == (len(args) > 1) {
				return &exit.Error{Code: exit.Usage, Err: fmt.Errorf("name namespaces, or give --all")}
			}
			return report.Change(out, cmd, c.Mesh.Export,
				&varvev1.ExportToClusterRequest{Name: args[0], Namespaces: args[1:]}, func(r *varvev1.ExportToClusterResponse) {
					what := "all namespaces"
					if !all {
						what = strings.Join(args[1:], ", ")
					}
					fmt.Fprintf(out.Stdout, "cluster %s can see %s from revision %d on\n", args[0], what, r.Revision)
				})
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "all namespaces")
	return out.WithFlag(cmd)
}

func clustermeshStatus(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ClusterMeshStatusRequest
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show connected clusters, and problems",
		Long: `
Show the connected clusters: whether they answer, what is known of them, and what is
wrong. LAG is how long their last change waited before it was recorded here, without the
time on the network. The exit code is 1 if something is wrong.

With --at or --log, STATE is what the log has: connected, or silent for a long time.`,
		Example: "  varve clustermesh status\n  varve clustermesh status -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			resp, err := c.Mesh.Status(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			if err := out.Print(resp.Msg, func() { showMesh(out, resp.Msg) }); err != nil {
				return err
			}
			return report.Exit(meshReport(resp.Msg))
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// meshReport returns what a status says. Without a leader, nobody follows the other clusters.
func meshReport(s *varvev1.ClusterMeshStatusResponse) finding.Report {
	hasProblem := func(x *varvev1.OtherCluster) bool { return isUnwell(s, x) || len(x.Problems) > 0 }
	lacksLeader := s.Partial && s.At == nil
	return finding.Report{Broken: lacksLeader || slices.ContainsFunc(s.Clusters, hasProblem)}
}

// isUnwell reports whether the state of another cluster is a problem. Of the past, the log knows only silence.
func isUnwell(s *varvev1.ClusterMeshStatusResponse, x *varvev1.OtherCluster) bool {
	return x.State == mesh.StateSilent || (s.At == nil && x.State != mesh.StateWell)
}

func showMesh(out *output.Printer, s *varvev1.ClusterMeshStatusResponse) {
	out.PrintMoment(s.At)
	g := output.NewGrid("CLUSTER", "STATE", "HEARD", "LAG", "REVISION", "NODES", "ENDPOINTS", "GLOBAL SERVICES", "RANGES")
	for _, x := range s.Clusters {
		heard, lag := "-", "-"
		if x.State == mesh.StateWell {
			lag = human.Duration(time.Duration(x.LagNs).Round(time.Millisecond))
		}
		if x.HeardUnixNs > 0 {
			heard = human.Duration(time.Since(time.Unix(0, x.HeardUnixNs)).Round(100*time.Millisecond)) + " ago"
		}
		state := x.State
		if isUnwell(s, x) {
			state = out.Colors.Bad.Sprint(state)
		}
		g.Add(x.Name, state, heard, lag, human.Number(x.Revision), human.Number(x.Nodes),
			human.Number(x.Endpoints), human.Number(x.Services), human.OrDash(strings.Join(x.Ranges, " ")))
	}
	out.PrintGrid(g, "no other cluster is connected; `varve clustermesh invite` prints how to connect one")
	for _, x := range s.Clusters {
		for _, p := range x.Problems {
			fmt.Fprintf(out.Stdout, "%s%s: %s\n", out.Colors.Bad.Sprint("problem: "), x.Name, p)
		}
	}
	if s.Partial && s.At == nil {
		fmt.Fprintln(out.Stdout, out.Colors.Bad.Sprint("problem: ")+
			"this cluster has no leader at the moment, and only the leader follows other clusters; nothing changes until there is one")
	}
}
