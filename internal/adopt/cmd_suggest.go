package adopt

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/verdict/finding"
)

func suggestCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := new(varvev1.SuggestRequest)
	var dir string
	var unused time.Duration
	cmd := &cobra.Command{
		Use:   "suggest",
		Short: "Write the policies that the workloads need, with default deny",
		Long: `
Write a policy for each workload, and one that denies all else in its namespace. The rules
come from the recorded connections, and from the objects: a public Service admits the world,
and each pod may use DNS. Scanners, and workloads that are gone, get no rule. A comment above
each rule has its evidence. With --log and a state directory no agent is needed.

--dir writes DIR/NAMESPACE/WORKLOAD.yaml. A second run keeps your edits, and adds only what is
missing. With --unused it also marks the rules in force that nothing has used.

Standard error says which nodes and period are covered, and what needs a look. The exit code is
4 if the policies may lack connections: a CronJob has not run, a node does not answer, flows
of the period are gone, or none is recorded. "varve policy adopt" says when to go on.`,
		Example: `
  varve policy suggest -n shop --dir policies
  varve policy suggest --dir policies --unused 30d
  varve policy suggest --since 24h -n shop > seen.yaml`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Namespace, _ = cmd.Flags().GetString("namespace")
			switch {
			case dir != "":
				return folder{c, out, dir}.update(cmd.Context(), req, unused)
			case unused != 0:
				return exit.Usagef("--unused: it marks rules in a folder; add --dir, or use `varve policy unused`")
			}
			r, err := report.AskWithProgress[varvev1.SuggestResponse](cmd.Context(), out, req, c.WhatIf.SuggestWithProgress)
			if err != nil {
				return err
			}
			if err := printPolicies(out, r.Msg.Manifest); err != nil {
				return err
			}
			return finish(out, r.Msg)
		}),
	}
	flags := cmd.Flags()
	flags.Var(cmdline.TimeFlag(out, &req.Since, ""), "since",
		"only flows seen since this `time`: "+cmdline.TimeHelp+" (default the whole record)")
	flags.Var(cmdline.UntilFlag(out, &req.Until), "until", "only flows seen until this `time`")
	flags.BoolVar(&req.ThisNode, "this-node", false, "only the flows that this node has recorded; no policy selects a whole namespace then")
	flags.StringVar(&dir, "dir", "", "write the policies into this folder, and keep what it has")
	flags.Var(cmdline.Duration(&unused, 0), "unused", "with --dir, mark the rules that nothing has used for this long, such as 30d")
	cmdline.HideZeroDuration(flags.Lookup("unused"))
	_ = cmd.MarkFlagDirname("dir")                                        // the flag exists
	_ = cmd.RegisterFlagCompletionFunc("unused", cobra.NoFileCompletions) // the flag exists
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), "")
}

// suggestion is a response with policies.
type suggestion interface {
	GetWarnings() []string
	GetCoverage() *varvev1.Coverage
	GetDoubts() []*findingpb.Finding
}

// finish prints what a suggestion rests on, and returns the error that ends the command.
func finish(out *output.Printer, r suggestion) error {
	for _, warning := range r.GetWarnings() {
		out.Warn(warning)
	}
	answer := finding.Report{Findings: coverage.Findings(r.GetCoverage()), Gaps: finding.DecodeGaps(r.GetDoubts()...)}
	report.Write(out, out.Stderr, answer)
	return report.Exit(answer)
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
