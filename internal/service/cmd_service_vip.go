package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/unconfirmed"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

func serviceEdge(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("edge", "Show and delete LB-IPAM pools, L2 policies and BGP objects", `
These objects give a service of type LoadBalancer its VIP, and announce it by L2 or
BGP. "varve service apply" creates and changes them.`, `
  varve service edge list
  varve service edge delete pool/lan`)
	cmd.AddCommand(edgeList(conn, out), edgeDelete(conn, out))
	return cmd
}

func edgeList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List LB-IPAM pools, L2 announcement policies and BGP objects",
		Example: "  varve service edge list\n  varve service edge list --at 03:00 -o yaml",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Services.ListEdge, &varvev1.ListEdgeRequest{At: at}, func(r *varvev1.ListEdgeResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("NAME", "ADDRESSES", "USED", "REVISION").Optional("REVISION")
				for _, o := range r.Objects {
					used := "-"
					if o.Set.GetPool() != nil {
						used = fmt.Sprintf("%d of %s", o.Used, o.Total)
					}
					if o.Set.GetPool().GetDisabled() {
						used += ", disabled"
					}
					g.Add(o.Name, human.OrDash(poolBlocks(o.Set.GetPool())), used, human.Number(o.Revision))
				}
				out.PrintGrid(g, "no pools, L2 policies or objects of BGP")
			})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &at)
}

func poolBlocks(pool *eventpb.AddressPool) string {
	var out []string
	for _, b := range pool.GetBlocks() {
		out = append(out, cmp.Or(b.Cidr, strings.TrimSuffix(b.Start+"-"+b.Stop, "-")))
	}
	return strings.Join(out, " ")
}

func edgeDelete(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var requestID string
	var expected uint64
	var ignore bool
	cmd := &cobra.Command{
		Use:   "delete KIND/NAME...",
		Short: "Delete LB-IPAM pools, L2 announcement policies or BGP objects",
		Long: `
Delete objects by the names that "varve service edge list" shows. Services lose the
VIPs of a deleted pool.` + report.ChangeHelp,
		Example: "  varve service edge delete pool/lan l2/all",
		Args:    cobra.MinimumNArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 1 && (cmd.Flags().Changed("expected-revision") || requestID != "") {
				return exit.Usagef("--expected-revision and --request-id: need a single object, not %d", len(args))
			}
			deleted := out.NewDeletions()
			var behind []*varvev1.NodeBehind
			failed := cmdline.EachOf(args, func(arg string) error {
				kindName, name, _ := strings.Cut(arg, "/")
				kind, ok := vip.FindKind(kindName)
				if !ok || name == "" {
					return exit.Usagef("%q: want KIND/NAME, such as pool/lan; `varve service edge list` shows the names%s",
						arg, nearEdgeObjects(cmd.Context(), c, arg))
				}
				req := &varvev1.DeleteEdgeRequest{Ref: &eventpb.EdgeRef{Kind: kind.Kind, Name: name}, RequestId: requestID}
				if cmd.Flags().Changed("expected-revision") {
					req.ExpectedRevision = &expected
				}
				mayBeLast := ignore || arg == args[len(args)-1]
				resp, err := c.Services.DeleteEdge(cmd.Context(), unconfirmed.RequestIf(mayBeLast && behind == nil, req))
				if err != nil {
					return cmdline.IgnoreNotFound(ignore, err)
				}
				behind = append(behind, unconfirmed.Nodes(resp.Trailer())...)
				deleted.Add(kindName, name, resp.Msg.Revision)
				return nil
			})
			return report.EndDeletions(cmd.Context(), c, out, deleted, behind, failed)
		}),
	}
	cmdline.AddWriteFlags(cmd.Flags(), &requestID, &expected)
	cmdline.AddIgnoreNotFound(cmd.Flags(), &ignore)
	return out.WithFlag(cmd)
}

// showBalancerAddresses says where each address comes from, and which node answers for it.
func showBalancerAddresses(out *output.Printer, addresses []*varvev1.BalancerAddress, advertised []*varvev1.AdvertisedAddress) {
	routes := map[string]*varvev1.AdvertisedAddress{}
	for _, r := range advertised {
		routes[r.Address] = r
		if !slices.ContainsFunc(addresses, func(x *varvev1.BalancerAddress) bool { return x.Address == r.Address }) {
			addresses = append(slices.Clip(addresses), &varvev1.BalancerAddress{Address: r.Address}) // a cluster IP
		}
	}
	when := func(unixNS int64, revision uint64) string {
		return fmt.Sprintf("%s (revision %d)", time.Unix(0, unixNS).Format("2006-01-02 15:04:05.000"), revision)
	}
	for _, x := range addresses {
		if x.Pool == "" && x.Owner == nil && routes[x.Address] == nil {
			continue
		}
		g := output.NewGrid()
		g.Add("Address", x.Address)
		if x.Pool != "" {
			how := "given"
			if x.Adopted {
				how = "adopted"
			}
			g.Add("Pool", fmt.Sprintf("%s, %s %s", x.Pool, how, when(x.TimeUnixNs, x.Revision)))
		}
		g.AddIf("Shared with", strings.Join(x.SharedWith, ", "))
		if o := x.Owner; o != nil {
			g.Add("Owner", fmt.Sprintf("%s, since %s", cmp.Or(o.Node, "no node"), when(o.TimeUnixNs, o.Revision)))
			g.AddIf("Because", o.Reason)
			g.AddIf("Before", o.Previous)
		}
		if r := routes[x.Address]; r != nil {
			g.Add("BGP", "announced by "+cmp.Or(strings.Join(r.Nodes, ", "), "no node"))
			for _, node := range slices.Sorted(maps.Keys(r.Withheld)) {
				g.Add("Withheld", r.Withheld[node])
			}
		}
		fmt.Fprintln(out.Stdout)
		out.PrintGrid(g, "")
	}
}

// nearEdgeObjects is like nearEndpoints for pools, L2 policies and objects of BGP.
func nearEdgeObjects(ctx context.Context, c *api.Client, name string) string {
	resp, err := c.Services.ListEdge(ctx, connect.NewRequest(&varvev1.ListEdgeRequest{})) // only for a hint
	if err != nil {
		return ""
	}
	return phrase.Hint(name, phrase.Names(slices.Values(resp.Msg.Objects), (*varvev1.EdgeObject).GetName))
}
