package accesscmd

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
	"github.com/varve-net/varve/cmd/varve/internal/calls"
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/cmd/varve/internal/complete"
	"github.com/varve-net/varve/cmd/varve/internal/connection"
	"github.com/varve-net/varve/cmd/varve/internal/human"
	"github.com/varve-net/varve/cmd/varve/internal/output"
)

// Token returns `varve token`.
func Token(conn *connection.Connection, out *output.Printer) *cobra.Command {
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
Print the command with which other machines join the cluster. Whoever has the token can
join until it expires or is revoked, so treat it like a password.`,
		Example: "  varve token create\n  varve token create --expires 7d --worker",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.LifetimeNs = int64(lifetime)
			return calls.AndPrint(out, cmd, c.Cluster.CreateToken, &req, func(r *varvev1.CreateTokenResponse) {
				address := r.Address
				if host, port, err := net.SplitHostPort(address); err == nil && port == trust.Port {
					address = host
				}
				fmt.Fprintf(out.Stdout, "varve agent --join %s --token %s\n", address, r.Token)
			})
		}),
	}
	cmd.Flags().Var(cmdline.Lifetime(&lifetime, time.Hour), "expires",
		"how long the token is valid, such as 30m or 7d")
	cmd.Flags().BoolVar(&req.Worker, "worker", false, "only for machines that never vote, and may append only facts about themselves")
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
					who := "voters and workers"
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
		Short:             "Revoke a token; machines that joined with it stay",
		Args:              cmdline.OneArg("ID"),
		ValidArgsFunction: complete.First(conn, tokenIDs),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.RevokeToken, &varvev1.RevokeTokenRequest{Id: args[0]}, func(r *varvev1.RevokeTokenResponse) {
				printRevoked(out, "token", args[0], r.Revision)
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
