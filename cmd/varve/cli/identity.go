package cli

import (
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) identityCommand() *cobra.Command {
	cmd := group("identity", "List the identities of label sets", "", "  varve identity list")
	cmd.Aliases = []string{"identities", "id"}
	cmd.AddCommand(a.identityList())
	return cmd
}

func (a *app) identityList() *cobra.Command {
	var req varvev1.ListIdentitiesRequest
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the identities",
		Long:    "List the identities. Endpoints with equal labels have the same identity, on every node.",
		Example: "  varve identity list\n  varve identity list --reserved",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return callAndPrint(a, cmd, c.Identities.List, &req, func(r *varvev1.ListIdentitiesResponse) {
				a.printMoment(r.At)
				g := newGrid("ID", "ENDPOINTS", "SINCE", "STATE", "LABELS").optional("SINCE")
				for _, id := range r.Identities {
					since, state := number(id.Revision), a.colors.good.Sprint("in use")
					switch {
					case id.Revision == 0:
						since, state = "-", "reserved"
					case id.Released:
						state = a.colors.dim.Sprint("released")
					}
					g.add(number(id.Id), number(id.Endpoints), since, state, securityLabels(id.Labels))
				}
				a.printGrid(g, "no identities")
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Reserved, "reserved", false, "also list the reserved ones")
	return a.withAt(a.withOutput(cmd), &req.At)
}
