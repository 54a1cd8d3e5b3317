package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log/eventpb"
)

func (a *app) serviceEdge() *cobra.Command {
	cmd := group("edge", "Show and delete pools of addresses, L2 policies and objects of BGP", `
These objects give a service of type LoadBalancer its address, and make the network find
it. "varve service apply" creates and changes them.`, `
  varve service edge list
  varve service edge delete pool/lan`)
	cmd.AddCommand(a.edgeList(), a.edgeDelete())
	return cmd
}

func (a *app) edgeList() *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the pools, L2 policies and objects of BGP",
		Example: "  varve service edge list\n  varve service edge list --at 03:00 -o yaml",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return callAndPrint(a, cmd, c.Services.ListEdge, &varvev1.ListEdgeRequest{At: at}, func(r *varvev1.ListEdgeResponse) {
				a.printMoment(r.At)
				g := newGrid("NAME", "ADDRESSES", "USED", "REVISION").optional("REVISION")
				for _, o := range r.Objects {
					used := "-"
					if o.Set.GetPool() != nil {
						used = fmt.Sprintf("%d of %s", o.Used, o.Total)
					}
					if o.Set.GetPool().GetDisabled() {
						used += ", disabled"
					}
					g.add(o.Name, orDash(poolBlocks(o.Set.GetPool())), used, number(o.Revision))
				}
				a.printGrid(g, "no pools, L2 policies or objects of BGP")
			})
		}),
	}
	return a.withAt(a.withOutput(cmd), &at)
}

func poolBlocks(pool *eventpb.AddressPool) string {
	var out []string
	for _, b := range pool.GetBlocks() {
		out = append(out, cmp.Or(b.Cidr, strings.TrimSuffix(b.Start+"-"+b.Stop, "-")))
	}
	return strings.Join(out, " ")
}

func (a *app) edgeDelete() *cobra.Command {
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:     "delete KIND/NAME...",
		Aliases: []string{"rm"},
		Short:   "Delete pools, L2 policies or objects of BGP",
		Long: `
Delete objects by the names that "varve service edge list" shows. Services lose the
addresses of a deleted pool.`,
		Example: "  varve service edge delete pool/lan l2/all",
		Args:    cobra.MinimumNArgs(1),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 1 && (cmd.Flags().Changed("expected-revision") || requestID != "") {
				return usagef("--expected-revision and --request-id: need a single object, not %d", len(args))
			}
			out := deletions{app: a, Deleted: []deletion{}}
			return errors.Join(eachOf(args, func(arg string) error {
				kindName, name, _ := strings.Cut(arg, "/")
				kind, ok := edge.FindKind(kindName)
				if !ok || name == "" {
					return usagef("%q: want KIND/NAME, such as pool/lan; `varve service edge list` shows the names%s", arg, nearEdgeObjects(cmd.Context(), c, arg))
				}
				req := &varvev1.DeleteEdgeRequest{Ref: &eventpb.EdgeRef{Kind: kind.Kind, Name: name}, RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				resp, err := c.Services.DeleteEdge(cmd.Context(), connect.NewRequest(req))
				if err != nil {
					return ignoreNotFound(ignore, err)
				}
				out.add(kindName, name, resp.Msg.Revision)
				return nil
			}), out.end())
		}),
	}
	addWriteFlags(cmd.Flags(), &requestID, &expected)
	addIgnoreNotFound(cmd.Flags(), &ignore)
	return a.withOutput(cmd)
}

// showBalancerAddresses says where each address comes from, and which node answers for it.
func (a *app) showBalancerAddresses(addresses []*varvev1.BalancerAddress) {
	when := func(unixNS int64, revision uint64) string {
		return fmt.Sprintf("%s (revision %d)", time.Unix(0, unixNS).Format("2006-01-02 15:04:05.000"), revision)
	}
	for _, x := range addresses {
		if x.Pool == "" && x.Owner == nil {
			continue
		}
		g := newGrid()
		g.add("Address", x.Address)
		if x.Pool != "" {
			how := "given"
			if x.Adopted {
				how = "adopted"
			}
			g.add("Pool", fmt.Sprintf("%s, %s %s", x.Pool, how, when(x.TimeUnixNs, x.Revision)))
		}
		g.addIf("Shared with", strings.Join(x.SharedWith, ", "))
		if o := x.Owner; o != nil {
			g.add("Owner", fmt.Sprintf("%s, since %s", cmp.Or(o.Node, "no node"), when(o.TimeUnixNs, o.Revision)))
			g.addIf("Because", o.Reason)
			g.addIf("Before", o.Previous)
		}
		fmt.Fprintln(a.stdout)
		a.printGrid(g, "")
	}
}
