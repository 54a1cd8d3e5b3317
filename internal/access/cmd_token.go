package access

import (
	"context"
	"fmt"
	"net"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// TokenCommand returns `varve token`.
func TokenCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("token", "Manage the tokens with which machines join the cluster", "", "  varve token create")
	cmd.Aliases = []string{"tokens"}
	cmd.AddCommand(tokenCreate(conn, out), tokenList(conn, out), tokenRevoke(conn, out))
	return cmd
}

func tokenCreate(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.CreateTokenRequest
	var lifetime time.Duration
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Print the command with which another machine joins",
		Long: `
Print the command with which other machines join the cluster as workers. A worker never
votes, and may append only facts about itself. Whoever has the token can join until it
expires or is revoked, so treat it like a password.

With --voter, the token admits one machine that may vote. Root there is an admin of the
cluster. With three such nodes, the cluster survives the loss of one.`,
		Example: "  varve token create\n  varve token create --expires 7d\n  varve token create --voter",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("worker") && req.Worker == req.Voter {
				return exit.Usagef("--worker: is the default; for a machine that may vote, give only --voter")
			}
			req.LifetimeNs, req.Worker = int64(lifetime), !req.Voter
			return calls.AndPrint(out, cmd, c.Cluster.CreateToken, &req, func(r *varvev1.CreateTokenResponse) {
				address := r.Address
				if host, port, err := net.SplitHostPort(address); err == nil && port == trust.Port {
					address = host
				}
				fmt.Fprintf(out.Stdout, "varve agent --join %s --token %s\n", address, r.Token)
				if req.Worker && output.IsTerminal(out.Stderr) {
					fmt.Fprintln(out.Stderr, "this admits workers; for a node that may vote, give --voter")
				}
			})
		}),
	}
	cmd.Flags().Var(cmdline.Lifetime(&lifetime, time.Hour), "expires",
		"how long the token is valid, such as 30m or 7d")
	cmd.Flags().BoolVar(&req.Worker, "worker", false, "admit any number of machines that never vote; this is the default")
	cmd.Flags().BoolVar(&req.Voter, "voter", false, "admit one machine that may vote; it gets the CA's key with its vote")
	return out.WithFlag(cmd)
}

func tokenList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListTokensRequest
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the valid join tokens",
		Args:  cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.ListTokens, &req, func(r *varvev1.ListTokensResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("ID", "EXPIRES", "FOR")
				for _, t := range r.Tokens {
					who := "one voter"
					if t.UsedBy != "" {
						who = "used by " + t.UsedBy
					}
					if t.Worker {
						who = "workers"
					}
					if t.Cluster {
						who = "another cluster"
					}
					expires := out.Time(t.ExpiresUnixNs)
					if r.At == nil {
						expires = "in " + human.Duration(time.Until(time.Unix(0, t.ExpiresUnixNs)))
					}
					g.Add(t.Id, expires, who)
				}
				out.PrintGrid(g, "no tokens")
			})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func tokenRevoke(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:               "revoke ID",
		Short:             "Revoke a token by its id or text; joined machines stay",
		Args:              cmdline.OneArg("ID"),
		ValidArgsFunction: complete.First(conn, tokenIDs),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			id := args[0]
			if whole, err := trust.ParseToken(id); err == nil {
				id = whole.ID
			}
			return calls.AndPrint(out, cmd, c.Cluster.RevokeToken, &varvev1.RevokeTokenRequest{Id: id}, func(r *varvev1.RevokeTokenResponse) {
				printRevoked(out, "token", id, r.Revision)
			})
		}),
	})
}

func tokenIDs(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Cluster.ListTokens(ctx, connect.NewRequest(&varvev1.ListTokensRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, t := range resp.Msg.Tokens {
		out = append(out, t.Id)
	}
	return out, nil
}
