package agentcmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/cni/plugin"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/version"
)

// CNI returns `varve cni`.
func CNI() *cobra.Command {
	return &cobra.Command{
		Use:   "cni",
		Short: "Run as the CNI plugin of a container runtime",
		Long: strings.TrimSpace(`
Handle one CNI call of a container runtime: versions 0.1.0 to 1.1.0, commands ADD,
DEL, CHECK, GC, STATUS and VERSION. Runtimes start it as ` + plugin.Plugin + `, a copy of this
program that 'varve agent --cni' puts in place. They pass the request in the environment and on
standard input.`),
		Example: "  varve agent --cni\n  CNI_COMMAND=VERSION varve cni </dev/null",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if code := plugin.Run(cmd.Context(), "varve "+version.String()); code != 0 {
				return &exit.Error{Code: code}
			}
			return nil
		},
	}
}
