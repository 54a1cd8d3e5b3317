package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/cmd/varve/internal/agentcmd"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/proxy"
)

// Functions that run the agent and the DNS proxy. Tests replace them.
var (
	runAgent      = agent.Run
	runDNSProxy   = proxy.RunProcess
	enforceStored = agent.EnforceStored
)

func thisMachine(out *output.Printer, agentConfig string) machine {
	return machine{
		agent:      agentcmd.Agent(out, agentConfig, runAgent),
		recorder:   agentcmd.Recorder(out),
		dnsProxy:   agentcmd.DNSProxy(out, agentConfig, runDNSProxy),
		demo:       agentcmd.Demo(out),
		doctor:     agentcmd.Doctor(out, agentConfig),
		cni:        agentcmd.CNI(),
		cleanup:    agentcmd.Cleanup(out, agentConfig),
		kubernetes: agentcmd.Kubernetes(out),
		create:     agentcmd.Create(out, agentConfig),
		recover:    agentcmd.Recover(out, agentConfig),

		enforceStored: func(ctx context.Context, cmd *cobra.Command, args []string) error {
			return enforceStored(ctx, agentcmd.SalvageConfig(cmd, args))
		},
		newKernelEngine: agentcmd.NewKernelEngine,
		writeFindings: func(ctx context.Context, socket string, w io.Writer) error {
			return agentcmd.WriteFindings(ctx, agentConfig, socket, w)
		},
	}
}
