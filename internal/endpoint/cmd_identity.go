package endpoint

import (
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// IdentityCommand returns `varve identity`.
func IdentityCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("identity", "List the identities of label sets", "", "  varve identity list")
	cmd.Aliases = []string{"identities", "id"}
	cmd.AddCommand(identityList(conn, out))
	return cmd
}

func identityList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListIdentitiesRequest
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the identities",
		Long:    "List the identities. Endpoints with equal labels have the same identity, on every node.",
		Example: "  varve identity list\n  varve identity list --reserved",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Identities.List, &req, func(r *varvev1.ListIdentitiesResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("ID", "ENDPOINTS", "SINCE", "STATE", "LABELS").Optional("SINCE")
				for _, id := range r.Identities {
					since, state := human.Number(id.Revision), out.Colors.Good.Sprint("in use")
					switch {
					case id.Revision == 0:
						since, state = "-", "reserved"
					case id.Released:
						state = out.Colors.Dim.Sprint("released")
					}
					g.Add(human.Number(id.Id), human.Number(id.Endpoints), since, state, human.SecurityLabels(id.Labels))
				}
				out.PrintGrid(g, "no identities")
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Reserved, "reserved", false, "also list the reserved identities")
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}
