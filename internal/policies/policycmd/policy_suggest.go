package policycmd

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/verdict/finding"
)

func policySuggest(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := new(varvev1.SuggestRequest)
	cmd := &cobra.Command{
		Use:   "suggest",
		Short: "Write policies that allow only the recorded connections",
		Long: `
Write policies that allow the connections which the nodes have recorded, and nothing
else. There is one policy for each workload. It selects by the labels that stay, without
versions, hashes, stages of rollouts and the names of pods and jobs. It allows a node as
host and as remote-node, because pods move. It names a server by its DNS name if the
DNS proxy saw that. Flows that only audit mode let pass are allowed, too. Read the
policies before you apply them, and test them with "varve audit replay" on other days.
With --log and a state directory no agent is needed.

Standard error says which nodes and period are covered, and which selectors may match more
than one workload. The exit code is 4 if a node does not answer, flows of the period are
gone, or none is recorded: then the policies may lack connections.`,
		Example: `
  varve policy suggest --since 24h -n shop > seen.yaml
  varve audit replay seen.yaml --since 7d
  varve policy apply -f seen.yaml`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Namespace, _ = cmd.Flags().GetString("namespace")
			r, err := askWithProgress[varvev1.SuggestResponse](cmd.Context(), out, req, c.WhatIf.SuggestWithProgress)
			if err != nil {
				return err
			}
			if err := printPolicies(out, r.Msg.Manifest); err != nil {
				return err
			}
			for _, warning := range r.Msg.Warnings {
				out.Warn(warning)
			}
			answer := finding.Report{Findings: coverage.Findings(r.Msg.Coverage), Gaps: finding.DecodeGaps(r.Msg.Doubts...)}
			report.Write(out, out.Stderr, answer)
			return report.Exit(answer)
		}),
	}
	flags := cmd.Flags()
	flags.Var(cmdline.TimeFlag(out, &req.Since, ""), "since",
		"only flows seen since this `time`: "+cmdline.TimeHelp+" (default the whole record)")
	flags.Var(cmdline.UntilFlag(out, &req.Until), "until", "only flows seen until this `time`")
	flags.BoolVar(&req.ThisNode, "this-node", false, "only the flows that this node has recorded")
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), "")
}

// printPolicies prints a manifest, as it is or in JSON.
func printPolicies(out *output.Printer, manifest string) error {
	if out.Format != output.JSON {
		_, err := fmt.Fprint(out.Data, manifest)
		return err
	}
	list := map[string]any{"apiVersion": "v1", "kind": "List", "items": []any{}}
	for dec := yaml.NewDecoder(strings.NewReader(manifest)); ; {
		var item any
		if err := dec.Decode(&item); err != nil {
			break // no more documents
		}
		list["items"] = append(list["items"].([]any), item)
	}
	doc, err := json.MarshalIndent(list, "", "  ")
	if err == nil {
		_, err = fmt.Fprintln(out.Stdout, string(doc))
	}
	return err
}
