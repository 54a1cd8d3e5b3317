package ipam

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/log/eventpb"
)

// This file has the command `varve cluster pools`.

// PoolsCommand returns `varve cluster pools`.
func PoolsCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	want := &eventpb.ClusterConfigured{Ipv4Pool: new(eventpb.Pool), Ipv6Pool: new(eventpb.Pool)}
	var req varvev1.ClusterStatusRequest
	cmd := &cobra.Command{
		Use:   "pools",
		Short: "Show or change the pools from which nodes get pod CIDRs",
		Long: `
Show the pools from which nodes get their pod CIDRs. With a flag,
change them; the cluster may be running. Nodes keep their CIDRs, and nodes that join
later get CIDRs from the new pool. The new pool must contain all CIDRs that nodes have
from the old one.`,
		Example: "  varve cluster pools\n  varve cluster pools --ipv4-cidr 10.244.0.0/14",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if req.At != "" && changesPools(cmd) {
				return exit.Usagef("--at: the past cannot change; leave it out to change the pools")
			}
			resp, err := c.Cluster.Status(cmd.Context(), calls.BeforeChangeIf(changesPools(cmd), &req))
			if err != nil {
				return err
			}
			if !changesPools(cmd) {
				return out.Print(&varvev1.ClusterStatusResponse{Pools: resp.Msg.Pools, At: resp.Msg.At}, func() {
					out.PrintMoment(resp.Msg.At)
					g := output.NewGrid("POOL", "RANGE OF A NODE")
					for _, p := range resp.Msg.Pools {
						g.Add(p.Cidr, "/"+human.Number(p.MaskSize))
					}
					out.PrintGrid(g, "no pools")
				})
			}
			if len(resp.Msg.Pools) != 2 {
				return fmt.Errorf("the agent reports %d pools, and not one for each IP family", len(resp.Msg.Pools))
			}
			for i, p := range []*eventpb.Pool{want.Ipv4Pool, want.Ipv6Pool} { // keep what the flags do not change
				now := resp.Msg.Pools[i]
				p.Cidr, p.MaskSize = cmp.Or(p.Cidr, now.Cidr), cmp.Or(p.MaskSize, now.MaskSize)
			}
			if now := resp.Msg.ServicePools; len(now) == 2 {
				want.ServiceIpv4Cidr, want.ServiceIpv6Cidr = now[0], now[1]
			}
			return report.Append(conn, out, cmd, &varvev1.AppendRequest{
				Events: []*eventpb.Event{{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: want}}},
			})
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&want.Ipv4Pool.Cidr, "ipv4-cidr", "", "CIDR of the IPv4 pool")
	flags.Uint32Var(&want.Ipv4Pool.MaskSize, "ipv4-mask-size", 0, "prefix length of a node's IPv4 pod CIDR")
	flags.StringVar(&want.Ipv6Pool.Cidr, "ipv6-cidr", "", "CIDR of the IPv6 pool")
	flags.Uint32Var(&want.Ipv6Pool.MaskSize, "ipv6-mask-size", 0, "prefix length of a node's IPv6 pod CIDR")
	for _, f := range poolFlags {
		_ = cmd.RegisterFlagCompletionFunc(f, cobra.NoFileCompletions)
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

var poolFlags = []string{"ipv4-cidr", "ipv4-mask-size", "ipv6-cidr", "ipv6-mask-size"}

// changesPools tells whether any flag changes a pool.
func changesPools(cmd *cobra.Command) bool {
	for _, f := range poolFlags {
		if cmd.Flags().Changed(f) {
			return true
		}
	}
	return false
}
