package cli

import (
	"encoding/json"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/past"
)

func (a *app) policySuggest() *cobra.Command {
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
than one workload. The exit code is 4 if a node does not answer: then the policies may
lack connections.`,
		Example: `
  varve policy suggest --since 24h -n shop > seen.yaml
  varve audit replay seen.yaml --since 7d
  varve policy apply -f seen.yaml`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Namespace, _ = cmd.Flags().GetString("namespace")
			req.Since, req.Until = past.WithZone(req.Since, a.zone), past.WithZone(req.Until, a.zone)
			r, err := c.WhatIf.Suggest(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			if err := a.printPolicies(r.Msg.Manifest); err != nil {
				return err
			}
			for _, warning := range r.Msg.Warnings {
				a.warnText(warning)
			}
			fmt.Fprintln(a.stderr, strings.Join(a.coverageLines(r.Msg.Coverage), "\n"))
			return errIfIncomplete(r.Msg.Coverage, nil)
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.Since, "since", "", "only flows seen since this time, or for how long, such as 24h (default the whole record)")
	flags.StringVar(&req.Until, "until", "", "only flows seen until this time")
	flags.BoolVar(&req.ThisNode, "this-node", false, "only the flows that this node has recorded")
	return a.withNamespace(a.withOutput(cmd), "")
}

// printPolicies prints a manifest, as it is or in JSON.
func (a *app) printPolicies(manifest string) error {
	if a.output != formatJSON {
		_, err := fmt.Fprint(a.stdout, manifest)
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
	out, err := json.MarshalIndent(list, "", "  ")
	if err == nil {
		_, err = fmt.Fprintln(a.stdout, string(out))
	}
	return err
}
