package cli

import (
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
)

func (a *app) tokenCommand() *cobra.Command {
	cmd := group("token", "Let other machines join the cluster", "", "  varve token create")
	cmd.Aliases = []string{"tokens"}
	cmd.AddCommand(a.tokenCreate(), a.tokenList(), a.tokenRevoke())
	return cmd
}

func (a *app) tokenCreate() *cobra.Command {
	var req varvev1.CreateTokenRequest
	lifetime := daysValue(time.Hour)
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Print the command with which another machine joins",
		Long: `
Print the command with which other machines join the cluster. Whoever has the token can
join until it expires or is revoked, so treat it like a password.`,
		Example: "  varve token create\n  varve token create --expires 7d --worker",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.LifetimeNs = int64(lifetime)
			return callAndPrint(a, cmd, c.Cluster.CreateToken, &req, func(r *varvev1.CreateTokenResponse) {
				address := r.Address
				if host, port, err := net.SplitHostPort(address); err == nil && port == trust.Port {
					address = host
				}
				fmt.Fprintf(a.stdout, "varve agent --join %s --token %s\n", address, r.Token)
			})
		}),
	}
	cmd.Flags().Var(&lifetime, "expires", "how long the token is valid, such as 30m or 7d")
	cmd.Flags().BoolVar(&req.Worker, "worker", false, "only for machines that never vote, and may append only facts about themselves")
	return a.withOutput(cmd)
}

func (a *app) tokenList() *cobra.Command {
	var req varvev1.ListTokensRequest
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the tokens that let machines in",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return callAndPrint(a, cmd, aboutMoment(c.Cluster.ListTokens), &req, func(r *varvev1.ListTokensResponse) {
				a.printMoment(r.At)
				g := newGrid("ID", "EXPIRES", "FOR")
				for _, t := range r.Tokens {
					who := "voters and workers"
					if t.Worker {
						who = "workers"
					}
					if t.Cluster {
						who = "another cluster"
					}
					expires := a.formatTime(t.ExpiresUnixNs)
					if r.At == nil {
						expires = "in " + duration(time.Until(time.Unix(0, t.ExpiresUnixNs)))
					}
					g.add(t.Id, expires, who)
				}
				a.printGrid(g, "no tokens")
			})
		}),
	}
	return a.withAt(a.withOutput(cmd), &req.At)
}

func (a *app) tokenRevoke() *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:               "revoke ID",
		Short:             "Make a token invalid; machines that joined with it stay",
		Args:              oneArg("ID"),
		ValidArgsFunction: a.completeFirst(tokenIDs),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			return callAndPrint(a, cmd, c.Cluster.RevokeToken, &varvev1.RevokeTokenRequest{Id: args[0]}, func(r *varvev1.RevokeTokenResponse) {
				a.printRevoked("token", args[0], r.Revision)
			})
		}),
	})
}
