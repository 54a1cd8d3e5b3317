package agentcmd

import (
	"context"
	"errors"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/x/version"
)

// DNSProxy returns `varve dns-proxy`. configFile is the default file with settings, and run runs the proxy.
func DNSProxy(out *output.Printer, configFile string, run func(context.Context, proxy.ProcessConfig) error) *cobra.Command {
	var f proxy.ProcessFlags
	cfg := proxy.ProcessConfig{}
	cfg.Version = version.String()
	cmd := &cobra.Command{
		Use:   "dns-proxy",
		Short: "Run the DNS proxy of this node",
		Long: `
Run the DNS proxy of this node until it is told to stop. The agent starts one and
keeps it running; if a service manager starts it instead, it runs and restarts
without the agent.

It receives the DNS queries of containers whose policies have DNS rules, and forwards those
that are allowed. It lets the container that asked connect to the addresses in the response.

Settings come from the same places as those of the agent: flag, environment, configuration
file, default. It ignores settings in the file that only the agent has.`,
		Example: `
  varve dns-proxy
  varve dns-proxy --tofqdns-min-ttl 60 --tofqdns-dns-reject-response-code nameError`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.Flags().SetOutput(out.Stderr) // for warnings about the file
			if err := setting.Load(cmd.Flags(), setting.Names(agentflags.Set(configFile))...); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			if err := f.Fill(&cfg, out.Log); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			// The program that reads the output of agent and proxy may end first. The proxy must survive
			// that.
			signal.Ignore(syscall.SIGPIPE)
			// Each thread for UDP blocks while it waits for packets. Allow as many more threads, so that others
			// can still run. With even more, HTTP requests would wait for threads that have no processor.
			runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + min(runtime.NumCPU(), 4))
			err := run(cmd.Context(), cfg)
			if errors.Is(err, dns.ErrConfig) {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			return err
		},
	}
	f.AddAll(cmd, &cfg, configFile)
	return cmd
}
