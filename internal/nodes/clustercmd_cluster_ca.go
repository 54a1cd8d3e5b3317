package nodes

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

func clusterRotateCA(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.RotateCARequest
	cmd := &cobra.Command{
		Use:   "rotate-ca",
		Short: "Make a new CA, which nodes trust beside the old one",
		Long: `
Make a new CA for the running cluster. Nodes and connected clusters get it by themselves,
and new certificates and tokens are of the new CA. The old CA stays valid until 'varve
cluster retire-ca'. 'varve cluster status' shows who still needs it.`,
		Example: "  varve cluster rotate-ca",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.RotateCA, &req, func(r *varvev1.RotateCAResponse) {
				fmt.Fprintf(out.Stdout, "the cluster trusts a new CA beside the old one, since revision %d\n"+
					"replace certificates and tokens, then run `varve cluster retire-ca`\n", r.Revision)
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Force, "force", false, "replace the new CA of a rotation that is under way; what it has issued becomes invalid")
	return out.WithFlag(cmd)
}

func clusterRetireCA(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.RetireCARequest
	cmd := &cobra.Command{
		Use:   "retire-ca",
		Short: "End a rotation: accept nothing that the old CA has signed",
		Long: `
End the rotation that 'varve cluster rotate-ca' began. This cannot be undone. It is
refused while a node, certificate, token or connected cluster needs the old CA.

--force revokes these certificates and tokens. Such nodes must then join again, and
such clusters must be connected again.`,
		Example: "  varve cluster retire-ca\n  varve cluster retire-ca --force",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Cluster.RetireCA, &req, func(r *varvev1.RetireCAResponse) {
				fmt.Fprintf(out.Stdout, "the old CA is retired at revision %d; make a new backup, since older ones have its key\n", r.Revision)
				if len(r.CutOff) > 0 {
					fmt.Fprintln(out.Stdout, "cut off:", strings.Join(r.CutOff, ", "))
				}
			})
		}),
	}
	cmd.Flags().BoolVar(&req.Force, "force", false, "cut off those who still need the old CA")
	return out.WithFlag(cmd)
}

// showRotation prints a rotation of the CA, if one is under way.
func showRotation(out *output.Printer, r *varvev1.CARotation) {
	if r == nil {
		return
	}
	next := "nobody needs the old one: run `varve cluster retire-ca`"
	if len(r.Dependents) > 0 {
		next = "these need the old one: " + strings.Join(r.Dependents, ", ")
	}
	fmt.Fprintf(out.Stdout, "the CA is being rotated since revision %d; %s\n", r.Revision, next)
}
