package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) namespaceCommand() *cobra.Command {
	cmd := group("namespace", "Label namespaces and list them", "", `
  varve namespace apply shop --labels team=sales
  varve namespace list`)
	cmd.Aliases = []string{"namespaces", "ns"}
	cmd.AddCommand(a.namespaceApply(), a.namespaceList())
	return cmd
}

func (a *app) namespaceApply() *cobra.Command {
	var req varvev1.ApplyNamespaceRequest
	var labels []string
	var expected uint64
	cmd := &cobra.Command{
		Use:   "apply NAME",
		Short: "Set the labels of a namespace",
		Long: `
Replace the labels of a namespace: labels that are not given are removed. The
identities of its endpoints change with them.`,
		Example:           "  varve namespace apply shop --labels team=sales,env=prod",
		Args:              oneArg("NAME"),
		ValidArgsFunction: a.completeFirst(namespaceNames),
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			var err error
			req.Name = args[0]
			if req.Labels, err = parseLabels("--labels", labels); err != nil {
				return err
			}
			if cmd.Flags().Changed("expected-revision") {
				req.ExpectedRevision = &expected
			}
			return callAndPrint(a, cmd, c.Namespaces.Apply, &req, func(r *varvev1.ApplyNamespaceResponse) {
				ns := r.Namespace
				fmt.Fprintf(a.stdout, "namespace %s %s at revision %d\n", ns.GetName(), a.colors.good.Sprint("applied"), ns.GetRevision())
			})
		}),
	}
	flags := cmd.Flags()
	flags.StringSliceVarP(&labels, "labels", "l", nil, "labels, key=value, comma-separated or repeated")
	addWriteFlags(flags, &req.RequestId, &expected)
	return a.withOutput(cmd)
}

func (a *app) namespaceList() *cobra.Command {
	var req varvev1.ListNamespacesRequest
	return a.withAt(a.withOutput(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the namespaces",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return callAndPrint(a, cmd, c.Namespaces.List, &req, func(r *varvev1.ListNamespacesResponse) {
				a.printMoment(r.At)
				g := newGrid("NAME", "ENDPOINTS", "REVISION", "LABELS")
				for _, ns := range r.Namespaces {
					revision := "-"
					if ns.Revision > 0 {
						revision = number(ns.Revision)
					}
					g.add(ns.Name, number(ns.Endpoints), revision, orDash(labelList(ns.Labels)))
				}
				a.printGrid(g, "no namespaces")
			})
		}),
	}), &req.At)
}
