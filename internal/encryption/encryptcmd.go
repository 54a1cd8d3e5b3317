package encryption

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// This file has the commands of `varve encrypt`, which show the state of IPsec.

// Command returns `varve encrypt`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("encrypt", "Show IPsec encryption between nodes, and rotate its keys",
		"", "  varve encrypt status\n  varve encrypt rotate")
	cmd.AddCommand(encryptStatus(conn, out), encryptRotate(conn, out))
	return cmd
}

func encryptStatus(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.EncryptionRequest
	cmd := &cobra.Command{
		Use:   "status [NODE]",
		Short: "Show which nodes encrypt their packets, and with which keys",
		Long: `
Show whether the packets between a node and each other node are encrypted: the keys
in use, since when, what is wrong, and what is exempt. The exit code is 1 if other
packets are sent in clear text, or not sent because a key is missing.`,
		Example:           "  varve encrypt status\n  varve encrypt status n2 --at -1d",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: complete.First(conn, complete.Nodes),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.Node = args[0]
			}
			resp, err := c.Nodes.Encryption(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			err = out.Print(resp.Msg, func() {
				out.PrintMoment(resp.Msg.At)
				g := output.NewGrid("NODE", "SENDS WITH", "RECEIVES WITH", "SINCE", "PROBLEM").Optional("PROBLEM")
				for _, p := range resp.Msg.Peers {
					since := "-"
					if p.SinceUnixNs != 0 {
						since = render.AgeOf(out.Now().Sub(time.Unix(0, p.SinceUnixNs))) + " ago"
					}
					g.Add(p.Node, keyText(p.Sends, p.SendsByCertificate), keyText(p.Receives, p.ReceivesByCertificate), since, human.OrDash(p.Problem))
				}
				out.PrintGrid(g, "no other nodes")
				if len(resp.Msg.Exempt) > 0 {
					fmt.Fprintf(out.Stdout, "\nExempt, and so in clear text:\n  %s\n", strings.Join(resp.Msg.Exempt, "\n  "))
				}
			})
			broken := slices.ContainsFunc(resp.Msg.Peers, func(p *varvev1.EncryptedPeer) bool { return p.Problem != "" })
			return cmp.Or(err, report.Exit(finding.Report{Broken: broken}))
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func keyText(id uint32, byCertificate bool) string {
	if byCertificate {
		return "certificate"
	}
	if id == 0 {
		return "-"
	}
	return "key " + human.Number(id)
}

func encryptRotate(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var now bool
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Rotate the IPsec keys of all nodes",
		Long: `
Make all nodes use new keys. A key file stays as it is. Two nodes use the old keys
until both have the new ones, so no packet is lost. A node that is away does so when
it is back. Keys from certificates also change by themselves, each day.

With --now the old keys end at once. Use it if somebody else may have them. Packets
between nodes are then lost for about a second. A node that is away, or still has the
old key file, is cut off until it has the new keys.` + report.ChangeHelp,
		Example: "  varve encrypt rotate\n  varve encrypt rotate --now",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(_ *api.Client, cmd *cobra.Command, _ []string) error {
			return report.AppendChange(conn, out, cmd, &varvev1.AppendRequest{
				Events: []*eventpb.Event{{Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{Now: now}}}},
			})
		}),
	}
	cmd.Flags().BoolVar(&now, "now", false, "remove the old keys at once")
	return out.WithFlag(cmd)
}
