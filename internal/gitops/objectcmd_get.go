package gitops

import (
	"fmt"
	"io"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// GetCommand returns `varve get`.
func GetCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := new(varvev1.ListObjectsRequest)
	var namespace string
	cmd := &cobra.Command{
		Use:   "get [KIND|OBJECT...]",
		Short: "List all objects, or write them as manifests",
		Long: `
List the objects that 'varve apply' takes, with their sets. With -o yaml, write their
manifests; applying these changes nothing. Objects that Kubernetes manages are left out.
KIND is one of policy, namespace, service, backend-list, export, node, edge, pool or
assertion.

The exit code is 1 if a manifest cannot describe its object exactly. That happens only to
objects from the append API, and to very large policies.`,
		Example: `
  varve get
  varve get -o yaml
  varve get policy service -n shop -o yaml
  varve get --set shop`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Only = args
			if namespace != "" {
				req.Only = append(req.Only, "namespace/"+namespace)
			}
			resp, err := c.Objects.List(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			if n := resp.Msg.OfKubernetes; n > 0 {
				out.Warn(fmt.Sprintf("Kubernetes manages %s more; kubectl lists them", human.Plural(int(n), "object")))
			}
			if out.Format == output.YAML {
				return writeManifests(out, resp.Msg)
			}
			return out.Print(resp.Msg, func() { printObjects(out, resp.Msg) })
		}),
	}
	cmd.Flags().StringVar(&req.Set, "set", "", "only the objects of this set")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "", "only this namespace and its objects")
	for _, name := range []string{"set", "namespace"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func printObjects(out *output.Printer, resp *varvev1.ListObjectsResponse) {
	out.PrintMoment(resp.At)
	g := output.NewGrid("OBJECT", "SETS")
	for _, o := range resp.Objects {
		g.Add(o.Stream, human.OrDash(strings.Join(o.Sets, ",")))
	}
	out.PrintGrid(g, "no objects; `varve apply DIR` applies a folder of manifests")
}

// writeManifests leaves out a manifest that is not exact, since applying it could widen what its object allows.
func writeManifests(out *output.Printer, resp *varvev1.ListObjectsResponse) error {
	out.PrintMoment(resp.At)
	var documents, problems []string
	for _, o := range resp.Objects {
		if o.Inexact == "" {
			documents = append(documents, o.Manifest)
		} else {
			problems = append(problems, human.Printable(o.Stream+" is left out: "+o.Inexact))
		}
	}
	if _, err := io.WriteString(out.Data, strings.Join(documents, "---\n")); err != nil || len(problems) == 0 {
		return err
	}
	return exit.Nof("%s\nwrite these manifests by hand; -o json shows what varve has of them", strings.Join(problems, "\n"))
}
