package agentcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/version"
)

// Recorder returns `varve recorder`.
func Recorder(out *output.Printer) *cobra.Command {
	var f agentflags.Recorder
	cmd := &cobra.Command{
		Use:   "recorder",
		Short: "Record a Kubernetes cluster that has another CNI",
		Long: `
Follow a Kubernetes cluster, and write its pods, policies and Services into a log.
Then audits, --at and the web UI work as with agents. The recorder only reads the
cluster, reads no Secret, and needs neither root nor BPF.

Its verdicts are what the policies mean, not what the cluster's CNI did. With flows
from Hubble, "varve migrate check --recorder" compares the two.

Each setting is taken from the flag, the environment, or the file given by --config.`,
		Example: `
  varve recorder
  varve recorder --context prod --state-dir ./prod --hubble localhost:4245
  varve recorder --hubble-file flows.json`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.Flags().SetOutput(out.Stderr) // for warnings about the file
			err := agentflags.UseContext(cmd.Flags())
			if err == nil {
				err = setting.Load(cmd.Flags())
			}
			if err == nil {
				err = f.Fill(out.Log)
			}
			if err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			f.Config.Version = version.String()
			err = agent.Record(cmd.Context(), f.Config, f.Recording)
			if errors.Is(err, agent.ErrConfig) {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			return err
		},
	}
	f.AddAll(cmd)
	return cmd
}
