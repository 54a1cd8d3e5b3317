package agentcmd

import (
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// Demo returns `varve demo`.
func Demo(out *output.Printer) *cobra.Command {
	var opts demo.Options
	run := func(cmd *cobra.Command, _ []string) error {
		opts.Out, opts.NoColor = out.Stdout, out.NoColor
		if code := demo.Run(cmd.Context(), opts); code != exit.Yes {
			return &exit.Error{Code: code}
		}
		return nil
	}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show what varve does, with real packets (needs root)",
		Long: `
Show the four uses of the log with real commands and packets. A program appends a change
that breaks a connection, an audit finds it, a follower copies the log, and a snapshot is
restored. In between, a replay rebuilds the BPF maps of a killed agent.

The demo has its own agent and network namespaces. An agent that already runs is not touched,
and nothing is left behind. The exit code is 0 only if everything worked as claimed.`,
		Example: "  varve demo\n  varve demo --self-test\n  varve demo cluster\n  varve demo clustermesh",
		Args:    cmdline.NoArgs,
		RunE:    run,
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "cluster",
		Short: "Show how five machines form a cluster, and lose their leader",
		Long: `
Run five agents in network namespaces of their own: they join by one line, three of
them vote, the leader is killed while somebody appends, the VIP of a service fails
over, and one machine is removed.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.Cluster = true
			return run(cmd, args)
		},
	})
	cmd.AddCommand(&cobra.Command{
		Use:   "clustermesh",
		Short: "Show how two clusters share a service, and one fails (needs root)",
		Long: `
Run two clusters in network namespaces: two commands connect them, policy tells their
workloads apart, and when one loses its power the other continues to serve.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.Mesh = true
			return run(cmd, args)
		},
	})
	cmd.Flags().BoolVar(&opts.Keep, "keep", false, "do not clean up, so that you can look at the agent, its namespaces and files")
	cmd.Flags().BoolVar(&opts.SelfTest, "self-test", false, "instead, check policy, DNS names and a crash under traffic in detail")
	return cmd
}
