package monitoring

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// This file has the commands of `varve monitoring`, which print alert rules and dashboards.

// Command returns `varve monitoring`.
func Command(out *output.Printer) *cobra.Command {
	var namespace string
	var force bool
	install := &cobra.Command{
		Use:     "install DIRECTORY",
		Short:   "Write alert rules and dashboards into a folder",
		Example: "  varve monitoring install /etc/varve/monitoring",
		Args:    cmdline.OneArg("DIRECTORY"),
		RunE: func(_ *cobra.Command, args []string) error {
			changed, err := Changed(args[0])
			if err != nil {
				return err
			}
			for _, path := range changed {
				if err := output.CheckNew(path, force); err != nil {
					return err
				}
			}
			written, err := Install(args[0])
			if err != nil {
				return err
			}
			slices.Sort(written)
			fmt.Fprintln(out.Stdout, strings.Join(written, "\n"))
			return nil
		},
	}
	output.WithForce(install, &force, "files that you have edited, or that another release has written")
	manifests := &cobra.Command{
		Use:     "manifests",
		Short:   "Print alert rules and dashboards as Kubernetes manifests",
		Long:    "Print a PrometheusRule for the Prometheus operator, and a ConfigMap with the label by which Grafana's sidecar finds dashboards.",
		Example: "  varve monitoring manifests | kubectl apply -f -",
		Args:    cmdline.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			doc, err := Manifests(namespace)
			if err == nil {
				_, err = out.Stdout.Write(doc)
			}
			return err
		},
	}
	manifests.Flags().StringVar(&namespace, "namespace", "monitoring", "namespace of the objects")
	cmd := cmdline.Group("monitoring", "Install alert rules for Prometheus and dashboards for Grafana", `
Install alert rules for Prometheus, and dashboards for Grafana: cluster, node, DNS, policy,
flows and traffic. What each alert means, and what to do, is in docs/alerts.md. The agent serves its
metrics with --prometheus-serve-addr, the DNS proxy its own with --dns-prometheus-serve-addr.`, "  varve monitoring install /etc/varve/monitoring")
	cmd.AddCommand(install, manifests)
	return cmd
}
