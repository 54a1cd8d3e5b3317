// Package agentcmd has the commands that need the kernel of a node: agent, dns-proxy, demo, doctor, cni, cleanup,
// cluster recover, and the steps of the Helm chart. It is the only package of commands that needs Linux.
package agentcmd

import (
	"context"
	"errors"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/version"
)

// Agent returns `varve agent`. configFile is the default file with settings, and run runs the agent.
func Agent(out *output.Printer, configFile string, run func(context.Context, node.Config) error) *cobra.Command {
	var f agentflags.Agent
	cfg := node.Config{Version: version.String()}
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run the agent of this node",
		Long: `
Run the agent of this node until it is told to stop. Traffic and policy
enforcement continue while no agent runs. When it starts again, it changes in the kernel only what differs.

Each setting is taken from the first place that has it: the flag, the environment
(VARVE_STATE_DIR for --state-dir, and so on), the file given by --config, where
keys are named as the flags are, and the default.`,
		Example: `
  varve agent
  varve agent --state-dir /tmp/varve --socket /tmp/varve.sock --bpf-root /sys/fs/bpf/mine
  VARVE_LOG_LEVEL=debug varve agent --ipv4-range 10.1.2.0/24 --enable-ipv6=false`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.Flags().SetOutput(out.Stderr) // for warnings about the file
			if err := loadSettings(cmd.Flags(), &cfg); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			if err := f.Fill(&cfg, out.Log); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			if err := cfg.Connect(); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			cfg.GivenKeys = setting.Given(cmd.Flags())
			notifySystemd(cmd.Context(), &cfg)
			err := run(cmd.Context(), cfg)
			if errors.Is(err, agent.ErrNewSettings) && cmd.Context().Err() == nil {
				cfg.Logger.Info("the agent starts again", "reason", err)
				return startAgain()
			}
			if errors.Is(err, agent.ErrConfig) {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			return err
		},
	}
	f.AddAll(cmd, &cfg, configFile)
	return cmd
}

// SalvageConfig returns what [agent.EnforceStored] needs, from settings that `varve agent` has refused. cmd is
// that command, and args is its whole command line.
func SalvageConfig(cmd *cobra.Command, args []string) node.Config {
	return node.Config{
		StateDir: setting.Salvage(cmd.Flags(), args, "state-dir"),
		BPFRoot:  setting.Salvage(cmd.Flags(), args, "bpf-root"),
		Logger:   slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)),
	}
}
