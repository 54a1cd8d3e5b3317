package logcmd

import (
	"fmt"
	"strconv"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

func logHead(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "head",
		Short: "Print a signed proof of the newest revision, to keep elsewhere",
		Long: `
Print the newest head of the log, signed by this node: revision, chain value, state and
time. It is one word of letters and digits. Keep it where nobody can change it who can
change the log: in a ticket, a mail, a file on another machine. Later it proves that the
log up to that revision is still the same:

  varve log verify --witness FILE|LINE`,
		Example: "  varve log head\n  varve log head | ssh audit 'cat >> heads'\n  varve log head -o json",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Log.Head, &varvev1.HeadRequest{}, func(h *varvev1.SignedHead) { fmt.Fprintln(out.Stdout, h.Line) })
		}),
	}
	return out.WithFlag(cmd)
}

func logConfirmBackup(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "confirm-backup REVISION",
		Short: "Allow an agent to start with a restored backup",
		Long: `
An agent waits and changes nothing if its state directory is a copy, and other nodes may
have a newer log. It also waits if the kernel or a witness remembers a later revision, or
if the CA's key is lost. This command lets it continue. The agent then begins a new epoch,
and removes the other voters of a copy. So confirm a copy on one node only.

REVISION is the revision after which the log continues; the agent's message names it.
If another node has later events, give that node's last revision to take them. All events
after REVISION are lost. The log records that, with your name. Root may confirm, and
members of the agent's --restore-group.`,
		Example: "  varve log confirm-backup 4711",
		Args:    cmdline.OneArg("REVISION"),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			revision, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil {
				return exit.Usagef("REVISION: %q is no number; the agent's own log names the revision", args[0])
			}
			resp, err := c.Log.ConfirmBackup(cmd.Context(), connect.NewRequest(&varvev1.ConfirmBackupRequest{Revision: revision}))
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() {
				fmt.Fprintf(out.Stdout, "%s: the log continues after revision %d; before, it had reached at least revision %d\n",
					out.Colors.Good.Sprint("confirmed"), revision, resp.Msg.Known)
			})
		}),
	})
}
