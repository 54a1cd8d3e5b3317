package cli

import (
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
)

func (a *app) encryptCommand() *cobra.Command {
	cmd := group("encrypt", "Show and change the encryption between nodes", "", "  varve encrypt status\n  varve encrypt rotate")
	cmd.AddCommand(a.encryptStatus(), a.encryptRotate())
	return cmd
}

func (a *app) encryptStatus() *cobra.Command {
	var req varvev1.EncryptionRequest
	cmd := &cobra.Command{
		Use:   "status [NODE]",
		Short: "Show which nodes encrypt their packets, and with which keys",
		Long: `
Show whether the packets between a node and each other node are encrypted: the ids of
the keys in use, since when, and what is wrong. The exit code is 1 if packets are sent
in clear text, or not sent because a key is missing.`,
		Example:           "  varve encrypt status\n  varve encrypt status n2 --at -1d",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeFirst(nodeNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.Node = args[0]
			}
			resp, err := c.Nodes.Encryption(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			err = a.print(resp.Msg, func() {
				a.printMoment(resp.Msg.At)
				g := newGrid("NODE", "SENDS WITH", "RECEIVES WITH", "SINCE", "PROBLEM").optional("PROBLEM")
				for _, p := range resp.Msg.Peers {
					since := "-"
					if p.SinceUnixNs != 0 {
						since = ageOf(a.now().Sub(time.Unix(0, p.SinceUnixNs))) + " ago"
					}
					g.add(p.Node, keyText(p.Sends), keyText(p.Receives), since, orDash(p.Problem))
				}
				a.printGrid(g, "no other nodes")
			})
			for _, p := range resp.Msg.Peers {
				if err == nil && p.Problem != "" {
					return errNo
				}
			}
			return err
		}),
	}
	return a.withAt(a.withOutput(cmd), &req.At)
}

func keyText(id uint32) string {
	if id == 0 {
		return "-"
	}
	return "key " + number(id)
}

func (a *app) encryptRotate() *cobra.Command {
	var now bool
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Replace the keys with which nodes encrypt",
		Long: `
Make all nodes derive new keys from the key file, which stays as it is. Two nodes use
the old keys until both have the new ones, so no packet is lost. A node that is away
does so when it is back.

With --now the old keys end at once. Use it if somebody else may have them. Packets
between nodes are then lost for about a second. A node that is away, or still has the
old key file, is cut off until it has the new keys.`,
		Example: "  varve encrypt rotate\n  varve encrypt rotate --now",
		Args:    noArgs,
		RunE: a.withClient(func(_ *api.Client, cmd *cobra.Command, _ []string) error {
			return a.appendEvents(cmd, &varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{Now: now}}}}})
		}),
	}
	cmd.Flags().BoolVar(&now, "now", false, "remove the old keys at once")
	return a.withOutput(cmd)
}
