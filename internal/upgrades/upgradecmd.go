package upgrades

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// The code in upgradecmd*.go has the commands `varve cluster upgrade` and `varve cluster corrections`.

// Command returns `varve cluster upgrade`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Show to which release you can go back, and until when",
		Long: `
Show whether an upgrade is finished. Until then, the previous release can take over
again on any node, and loses no event. Features and corrections that it cannot read
wait. This command changes nothing.

The leader finishes an upgrade seven days after the last node's upgrade, once all
nodes report to it. The agents' setting upgrade-finish-after changes that time.`,
		Example: "  varve cluster upgrade\n  varve cluster upgrade -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.Upgrade, &varvev1.UpgradeRequest{}, func(r *varvev1.UpgradeResponse) {
				printUpgrade(out, r)
			})
		}),
	}
	cmd.AddCommand(clusterUpgradeFinish(conn, out))
	return out.WithFlag(cmd)
}

func printUpgrade(out *output.Printer, r *varvev1.UpgradeResponse) {
	if !r.Unfinished {
		fmt.Fprintf(out.Stdout, "no upgrade is under way: the cluster has all features of %s since revision %d\n",
			r.Version, r.FinishedRevision)
		return
	}
	g := output.NewGrid()
	g.Add("Upgrade:", "not finished")
	g.Add("This node:", r.Version)
	g.Add("Other versions:", cmp.Or(upgrade.ListNodes(r.OtherVersions), "none"))
	g.Add("You can go back to:", r.Previous)
	g.Add("Until:", upgradeEnd(r))
	g.Add("Waiting features:", cmp.Or(strings.Join(r.WaitingFeatures, ", "), "none"))
	g.Add("Waiting corrections:", cmp.Or(strings.Join(r.WaitingCorrections, ", "), "none"))
	if len(r.OldFollowers) > 0 {
		g.Add("Old followers:", strings.Join(r.OldFollowers, ", ")+"; the finish ends each `varve log follow` among them")
	}
	out.PrintGrid(g, "")
}

func upgradeEnd(r *varvev1.UpgradeResponse) string {
	switch {
	case r.Manual:
		return "you run `varve cluster upgrade finish`"
	case len(r.OtherVersions) > 0:
		return "open; the time begins when all nodes have the new version"
	case r.EndsUnixNs == 0:
		return "unknown; no leader has said it yet"
	case r.EndsUnixNs <= time.Now().UnixNano():
		return "all nodes report to the leader, because the time is over; `varve cluster status` shows the silent ones"
	}
	return time.Unix(0, r.EndsUnixNs).UTC().Format(time.RFC3339) + ", or until you run `varve cluster upgrade finish`"
}

func clusterUpgradeFinish(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "finish",
		Short: "Finish an upgrade: use all new features, and give up the way back",
		Long: `
Finish an upgrade with the event upgrade-finished. All nodes must have the new version.
The features and corrections that have waited become available.

This cannot be undone: an agent of the previous release then stops with "upgrade
needed". If no upgrade is under way, the command changes nothing, and exits with 0.`,
		Example: "  varve cluster upgrade finish",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.FinishUpgrade, &varvev1.FinishUpgradeRequest{}, func(r *varvev1.FinishUpgradeResponse) {
				if !r.Changed {
					printUpgrade(out, &varvev1.UpgradeResponse{Version: r.Version, FinishedRevision: r.Revision})
					return
				}
				fmt.Fprintf(out.Stdout, "the upgrade to %s is finished (revision %d)\n", r.Version, r.Revision)
			})
		}),
	})
}
