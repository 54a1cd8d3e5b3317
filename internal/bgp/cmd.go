package bgp

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// This file has the commands of `varve bgp`, which show sessions and routes.

// Command returns `varve bgp`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("bgp", "Show this node's BGP sessions and routes", `
Nodes announce service VIPs and pod CIDRs to routers. "varve service
apply" takes the configuration.`, `
  varve bgp peers
  varve bgp routes --at 03:00`)
	cmd.AddCommand(bgpPeers(conn, out), bgpRoutes(conn, out))
	return cmd
}

func bgpPeers(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:     "peers",
		Short:   "List this node's sessions with routers",
		Example: "  varve bgp peers\n  varve bgp peers -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.BGP.ListPeers, &varvev1.ListBGPPeersRequest{}, func(r *varvev1.ListBGPPeersResponse) {
				g := output.NewGrid("PEER", "LOCAL AS", "PEER AS", "ADDRESS", "STATE", "FOR", "BFD", "ROUTES SENT").Optional("LOCAL AS")
				for _, p := range r.Peers {
					asn, since := "any", "-"
					if p.Asn != 0 {
						asn = human.Number(p.Asn)
					}
					if p.EstablishedUnixNs != 0 {
						since = time.Since(time.Unix(0, p.EstablishedUnixNs)).Round(time.Second).String()
					}
					var sent []string
					for _, f := range p.Families {
						sent = append(sent, fmt.Sprintf("%d %s", f.Advertised, f.Family))
					}
					g.Add(p.Instance+"/"+p.Name, human.Number(p.LocalAsn), asn, human.OrDash(p.Address),
						p.State, since, human.OrDash(p.Bfd), strings.Join(sent, ", "))
				}
				out.PrintGrid(g, "no CiliumBGPClusterConfig gives node "+r.Node+" a peer")
				printBGPProblems(out, r.Problems)
			})
		}),
	})
}

func bgpRoutes(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListBGPRoutesRequest
	cmd := &cobra.Command{
		Use:   "routes [NODE]",
		Short: "List the routes that a node announces",
		Long: `
List the routes that the log gives this node, or another one, for each peer. For this node,
SENT says whether the peer has got the route.`,
		Example: "  varve bgp routes\n  varve bgp routes node-2 --at 03:00",
		Args:    cobra.MaximumNArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Node = strings.Join(args, "")
			return calls.AndPrint(out, cmd, c.BGP.ListRoutes, &req, func(r *varvev1.ListBGPRoutesResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("PEER", "PREFIX", "FOR", "ATTRIBUTES", "SENT")
				for _, x := range r.Routes {
					attributes := slices.Concat(x.Communities, x.LargeCommunities)
					if x.LocalPreference != nil {
						attributes = append(attributes, "preference="+human.Number(*x.LocalPreference))
					}
					sent := "-"
					if x.Sent != nil {
						sent = map[bool]string{true: "yes", false: "no"}[*x.Sent]
					}
					g.Add(x.Instance+"/"+x.Peer, x.Prefix, routeUsers(x.Services), human.OrDash(strings.Join(attributes, " ")), sent)
				}
				out.PrintGrid(g, "node "+r.Node+" has no route to announce")
				printBGPProblems(out, r.Problems)
			})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// routeUsers names what has the addresses of a route.
func routeUsers(services []string) string {
	switch len(services) {
	case 0:
		return "containers"
	case 1, 2:
		return strings.Join(services, " ")
	}
	return fmt.Sprintf("%s and %d more", services[0], len(services)-1)
}

func printBGPProblems(out *output.Printer, problems []string) {
	for _, p := range problems {
		fmt.Fprintf(out.Stderr, "varve: %s: %s\n", out.Colors.Warn.Sprint("warning"), p)
	}
}
