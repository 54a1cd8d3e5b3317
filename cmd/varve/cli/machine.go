package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/policy/policytest"
)

// machine has all parts of the command line that need the kernel of a node.
type machine struct {
	agent, recorder, dnsProxy, demo, doctor, cni, cleanup, kubernetes *cobra.Command
	// create and recover are below `cluster`.
	create, recover *cobra.Command
	// enforceStored runs when the command agent has refused its settings, which must not open the host.
	enforceStored func(ctx context.Context, agent *cobra.Command, args []string) error
	// newKernelEngine makes the engine "bpf" of `policy test`.
	newKernelEngine func() (policytest.Engine, error)
	// writeFindings writes what the doctor finds, for `bugtool`. It is nil if there is no doctor.
	writeFindings func(ctx context.Context, socket string, w io.Writer) error
}

// withoutLinux returns a machine whose commands only say that they need Linux.
func withoutLinux(*output.Printer, string) machine {
	kubernetes := needsLinux("kubernetes", "Steps of the Helm chart")
	kubernetes.Hidden = true
	return machine{
		agent:      needsLinux("agent", "Run the agent of this node"),
		recorder:   needsLinux("recorder", "Record a Kubernetes cluster that has another CNI"),
		dnsProxy:   needsLinux("dns-proxy", "Run the DNS proxy of this node"),
		demo:       needsLinux("demo", "Show what varve does, with real packets (needs root)"),
		doctor:     needsLinux("doctor", "Diagnose what keeps varve from working on this machine"),
		cni:        needsLinux("cni", "Run as the CNI plugin of a container runtime"),
		cleanup:    needsLinux("cleanup", "Remove everything that varve has put on this machine"),
		create:     needsLinux("create", "Make this machine the first node of a new cluster"),
		recover:    needsLinux("recover", "Recover the cluster from this node when quorum is lost for good"),
		kubernetes: kubernetes,
		newKernelEngine: func() (policytest.Engine, error) {
			return nil, exit.Usagef("--engine: the BPF programs need Linux; give --engine tables")
		},
	}
}

// needsLinux returns the substitute for a command. It takes any flags and arguments, and so stands for the subcommands too.
func needsLinux(name, short string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short, Long: short + ".\n\nThis command needs Linux. Run it on the node.",
		Args:               cobra.ArbitraryArgs,
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return exit.Usagef("%s: this command needs Linux; run it on the node", commandName(cmd))
		},
	}
}
