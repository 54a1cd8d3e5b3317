package adopt

import (
	"fmt"
	"path/filepath"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/input"
)

func tryCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.TryPoliciesRequest
	cmd := &cobra.Command{
		Use:   "try FILE... | --end NAMESPACE",
		Short: "Check live traffic against policies, without dropping anything",
		Long: `
Store policies in the log as the trial of their namespace. No node enforces them, so this also
works with a recorder. "varve policy adopt" then says what they would have dropped since.
A new trial replaces the earlier one of the same namespace.`,
		Example: `
  varve policy try policies/shop
  varve policy try --end shop`,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if (len(args) == 0) == (req.End == "") {
				return exit.Usagef("give files or folders with policies, or --end and a namespace")
			}
			if len(args) > 0 {
				files, err := gitops.ReadManifests(out, cmd, args, input.Policy, exit.No)
				if err != nil {
					return err
				}
				for _, f := range files {
					req.Manifests = append(req.Manifests, &varvev1.ReplayManifest{Source: filepath.ToSlash(f.Name), Text: string(f.Text)})
				}
			}
			resp, err := c.Adoption.Try(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() { showTrials(out, resp.Msg.Trials) })
		}),
	}
	cmd.Flags().StringVar(&req.End, "end", "", "end the trial of this namespace")
	_ = cmd.RegisterFlagCompletionFunc("end", complete.Flag(conn, complete.Namespaces)) // the flag exists
	return gitops.WithTree(out.WithFlag(cmd))
}

func showTrials(out *output.Printer, all []*varvev1.PolicyTrial) {
	for _, t := range all {
		if t.Policies == 0 {
			fmt.Fprintf(out.Stdout, "the trial of namespace %s has ended at revision %d\n", t.Namespace, t.Revision)
			continue
		}
		policies := fmt.Sprint(t.Policies, " policies")
		if t.Policies == 1 {
			policies = "1 policy"
		}
		fmt.Fprintf(out.Stdout, "namespace %s tries %s from revision %d on; nothing is dropped\n", t.Namespace, policies, t.Revision)
	}
}
