package cli

import (
	"errors"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/dns"
	"github.com/varve-net/varve/internal/offload"
	"github.com/varve-net/varve/internal/version"
)

func (a *app) agentCommand() *cobra.Command {
	var f agentFlags
	var df dnsProxyFlags
	var proxy dns.Config
	cfg := agent.Config{Version: version.String()}
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run the agent of this node",
		Long: `
Run the agent of this node until it is told to stop. Traffic and policy go on
while no agent runs. When it starts again, it changes in the kernel only what differs.

Each setting is taken from the first place that has it: the flag, the environment
(VARVE_STATE_DIR for --state-dir, and so on), the file given by --config, where
keys are named as the flags are, and the default.`,
		Example: `
  varve agent
  varve agent --state-dir /tmp/varve --socket /tmp/varve.sock --bpf-root /sys/fs/bpf/mine
  VARVE_LOG_LEVEL=debug varve agent --ipv4-range 10.1.2.0/24 --enable-ipv6=false`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.Flags().SetOutput(a.stderr) // for warnings about the file
			if err := loadConfig(cmd.Flags()); err != nil {
				return &exitError{code: exitUsage, err: err}
			}
			if err := errors.Join(f.fill(&cfg, a.stderr), df.check(&proxy)); err != nil {
				return &exitError{code: exitUsage, err: err}
			}
			cfg.DNSProxyArgs, cfg.Defaulted = df.proxyArgs(cmd.Flags()), f.defaulted(cmd)
			notifySystemd(cmd.Context(), &cfg)
			err := runAgent(cmd.Context(), cfg)
			if errors.Is(err, agent.ErrConfig) {
				return &exitError{code: exitUsage, err: err}
			}
			return err
		},
	}
	f.addAll(cmd, &cfg, &df, &proxy, a.agentConfig)
	return cmd
}

// addAll adds all flags of the agent. file is the default configuration file.
func (f *agentFlags) addAll(cmd *cobra.Command, cfg *agent.Config, df *dnsProxyFlags, proxy *dns.Config, file string) {
	f.given = cmd.Flags().Changed
	cmd.Flags().SortFlags = false
	f.pathFlags(cmd, cfg, file)
	f.clusterFlags(cmd, cfg)
	f.addressFlags(cmd, cfg)
	f.routingFlags(cmd, cfg)
	f.serviceFlags(cmd, cfg)
	f.sizeFlags(cmd, cfg)
	f.recordFlags(cmd, cfg)
	f.containerFlags(cmd, cfg)
	f.reportFlags(cmd, cfg, df, proxy)
}

var (
	logLevels  = []string{"debug", "info", "warn", "error"}
	logFormats = []string{"text", "json"}
)

// newLogger makes a logger that writes to w. level must be one of logLevels, and format one of logFormats.
func newLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, err
	}
	opts := slog.HandlerOptions{Level: l}
	out := &offload.Writer{To: w} // w may be a file on a disk that hangs
	logger := slog.New(slog.NewTextHandler(out, &opts))
	if format == "json" {
		logger = slog.New(slog.NewJSONHandler(out, &opts))
	}
	out.Dropped = func(lines uint64) {
		logger.Error("lines of this output are lost, because it could not be written in time", "lines", lines)
	}
	return logger, nil
}
