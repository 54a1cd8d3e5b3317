package agentcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/timing"
)

// createTimeout is how long the agent may take. With an archive, it first waits for silence there.
const createTimeout = 2 * time.Minute

// Create returns `varve cluster create`.
func Create(out *output.Printer, configFile string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Make this machine the first node of a new cluster",
		Long: `
Make this machine the first node of a new cluster. Hosts that share their configuration,
with all their addresses in 'join', create no cluster by themselves. Run this as root, once,
on one of them. The others join with tokens from 'varve token create --voter'.

The command refuses if this machine is or was a node, or if a node answers at an address in
'join'. It takes all settings of 'varve agent', or those of the agent that runs. If none
runs, the cluster begins at its next start.`,
		Example: "  varve cluster create",
		Args:    cmdline.NoArgs,
	}
	given := addAgentSettings(configFile, cmd)
	given.hide()
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		needs, err := given.ofThisMachine(cmd, configFile, "the command acts only on")
		if err != nil {
			return err
		}
		if err := agent.AllowCreate(cmd.Context(), given.cfg); err != nil {
			return exit.Nof("no cluster was created: %w", err)
		}
		text := "the cluster begins when the agent starts"
		if needs.Running {
			if err := awaitAgent(cmd.Context(), given.cfg.Socket); err != nil {
				return exit.Nof("the agent has not created the cluster yet: %w", err)
			}
			text = "cluster created; `varve token create --voter` prints a token for one more voter, and without the flag one for all workers"
		}
		if out.Format == output.Table {
			fmt.Fprintln(out.Stdout, text)
			return nil
		}
		doc, err := json.Marshal(map[string]bool{"created": needs.Running})
		if err != nil {
			return err
		}
		return out.PrintJSON(doc)
	}
	return out.WithFlag(cmd)
}

// awaitAgent waits until an agent has started.
func awaitAgent(ctx context.Context, socket string) (last error) {
	c, err := api.New(socket, api.WithoutSession())
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	for {
		_, last = c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		if last == nil || !timing.Sleep(ctx, time.Second/5) {
			return last
		}
	}
}
