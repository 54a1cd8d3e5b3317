package migrate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in cmd*.go has the commands of `varve migrate`, which check a move from another CNI.

// formatValues prints only the values for varve's chart on standard output.
const formatValues = "values"

// Command returns `varve migrate`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("migrate", "Prepare the move from Cilium",
		"Prepare the move from Cilium to varve.", "  varve migrate check --values cilium.yaml manifests/")
	cmd.AddCommand(migrateCheck(conn, out))
	return cmd
}

func migrateCheck(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var values, files []string
	var kubeconfig, kubeContext, since string
	var live, recorder bool
	cmd := &cobra.Command{
		Use:   "check [MANIFESTS...]",
		Short: "Say what of an installation of Cilium carries over to varve",
		Long: `
Read Cilium's Helm values and the manifests in files and folders, or a live cluster.
Say for each setting and object whether it carries over, is tuning that can go, or asks
for something that varve lacks. Then print the values for varve's chart. The command
changes nothing, and needs no agent.

With --recorder, it also asks "varve recorder" where the verdicts in Cilium's flows
differ from those that varve would give.

The exit code is 1 if varve lacks something, or if something is invalid. Otherwise it is 4
if something could not be checked.
With -o values, standard output has only the values, and the report goes to standard error.`,
		Example: `
  varve migrate check --values cilium.yaml manifests/
  varve migrate check --live --recorder
  varve migrate check --values cilium.yaml -o values > varve.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error {
			files = append(files, args...)
			live = live || kubeconfig != "" || kubeContext != ""
			if !live && !recorder && len(values)+len(files) == 0 {
				return exit.Usagef("nothing to check; give --values FILE, files or folders of manifests, or --live")
			}
			if since != "" && !recorder {
				return exit.Usagef("--since: it has no effect; also give --recorder")
			}
			if cmd.Flags().Changed("context") && !recorder {
				return exit.Usagef("--context: it names a context of varve; give --kube-context for one of Kubernetes")
			}
			in, err := readInstallation(cmd, values, files)
			if err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			if live {
				if err := in.AddCluster(cmd.Context(), kubeconfig, kubeContext); err != nil {
					return err
				}
			}
			r, err := Check(in, helm.Files)
			if err != nil {
				return err
			}
			answer := finding.Report{Gaps: gapsOf(r.Lines)}
			if recorder {
				gaps, err := compareVerdicts(cmd.Context(), conn, since, r)
				if err != nil {
					return err
				}
				answer.Gaps = append(answer.Gaps, gaps...)
			}
			answer.Broken = slices.ContainsFunc(r.Lines, func(l Line) bool { return l.Verdict == Lacks || l.Verdict == Invalid })
			return cmp.Or(printMigration(out, r, answer), report.Exit(answer))
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&values, "values", nil, "file with Cilium's Helm values, or - for standard input; repeatable, later ones win")
	flags.StringArrayVarP(&files, "filename", "f", nil, "manifests: a file, a folder with its subfolders, or - for standard input; repeatable")
	flags.BoolVar(&live, "live", false, "read the cluster that kubectl uses: Cilium's Helm release and ConfigMap, and the objects")
	flags.StringVar(&kubeconfig, "kubeconfig", "", "read the cluster of this file (default with --live: $KUBECONFIG or ~/.kube/config)")
	flags.StringVar(&kubeContext, "kube-context", "", "read the cluster of this context of Kubernetes (default with --live: the current one)")
	flags.BoolVar(&recorder, "recorder", false, "compare Cilium's verdicts in the flows of a recorder with varve's")
	flags.Var(cmdline.TimeFlag(out, &since, ""), "since", "with --recorder: only flows since this `time`: "+cmdline.TimeHelp+" (default: all)")
	_ = cmd.MarkFlagFilename("values", "yaml", "yml", "json")
	_ = cmd.MarkFlagFilename("filename", "yaml", "yml", "json")
	return gitops.WithCharts(gitops.WithHelm(gitops.WithVariables(out.WithFlag(cmd, formatValues))), gitops.ChartsFlag, "")
}

func readInstallation(cmd *cobra.Command, values, manifests []string) (in Installation, err error) {
	in.Preview = kubernetes.Preview
	var given []os.FileInfo
	for _, path := range values {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() {
			return in, fmt.Errorf("--values: %s is a folder; name the file with Cilium's values", path)
		} else if err == nil {
			given = append(given, info)
		}
	}
	options, err := gitops.OptionsOf(cmd, gitops.ChartsFlag)
	if err != nil {
		return in, err
	}
	options.Recursive = true
	options.SkipCilium = true
	forValues := options
	forValues.Helm = nil
	t, err := gitops.Find(cmd.Context(), values, forValues)
	if err != nil {
		return in, fmt.Errorf("--values: %w", err)
	}
	in.Values = t.Files(input.Policy)
	t, err = gitops.Find(cmd.Context(), manifests, options)
	if err != nil {
		return in, err
	}
	for _, note := range t.Notes {
		// A note that only the file of values is not read would be wrong.
		if !slices.ContainsFunc(values, func(path string) bool { return strings.HasSuffix(note, ": "+filepath.Clean(path)) }) {
			in.Unread = append(in.Unread, Line{Source: "manifests", Verdict: Unknown, Note: note})
		}
	}
	for _, p := range t.Parts {
		// A file of values often lies among the manifests. Cilium's own chart is what the check is about.
		info, err := os.Stat(p.Name)
		isValues := err == nil && slices.ContainsFunc(given, func(other os.FileInfo) bool { return os.SameFile(info, other) })
		isCiliumChart := p.Gap == gitops.Chart && (p.Named || p.OfCilium)
		if !isValues && (!isCiliumChart || p.Unrendered != "") {
			in.Manifests = append(in.Manifests, p.File)
		}
	}
	return in, nil
}

// gapsOf returns a gap for each line that is not checked.
func gapsOf(lines []Line) (all []finding.Gap) {
	for _, l := range lines {
		if l.Verdict == Unknown {
			all = append(all, finding.Gap{Kind: finding.Unread, Name: strings.TrimSpace(l.Place() + " " + l.Subject), Detail: l.Note})
		}
	}
	return all
}

func printMigration(out *output.Printer, r *Report, answer finding.Report) error {
	if out.Format != output.Table && out.Format != formatValues {
		doubts, err := report.GapsJSON(answer)
		if err != nil {
			return err
		}
		doc, err := json.Marshal(struct {
			*Report
			Doubts []json.RawMessage `json:"doubts"`
		}{r, doubts})
		if err != nil {
			return err
		}
		return out.PrintJSON(doc)
	}
	w := out.Stdout
	if out.Format == formatValues {
		w = out.Stderr
	}
	showMigration(out, w, r)
	if r.Values == nil {
		const none = "no settings of Cilium were found, so there are no values for varve's chart; give --values"
		if out.Format == formatValues {
			return exit.Nof(none)
		}
		fmt.Fprintln(out.Stderr, out.Colors.Dim.Sprint(none))
		return nil
	}
	text, err := yaml.Marshal(r.Values) // as Helm reads it
	if err == nil {
		fmt.Fprintln(w)
		fmt.Fprintf(out.Data, "# Values for varve's chart. Add image.repository and image.tag.\n%s", text)
	}
	return err
}

// showMigration prints the lines by their verdicts. What needs a decision comes last, where it stays on the screen.
func showMigration(out *output.Printer, w io.Writer, r *Report) {
	for _, section := range []struct {
		verdict Verdict
		title   string
	}{
		{Carries, out.Colors.Good.Sprint("Carries over")},
		{Tuning, out.Colors.Good.Sprint("Can go")},
		{Unknown, out.Colors.Warn.Sprint("Not checked")},
		{Invalid, out.Colors.Bad.Sprint("Invalid")},
		{Lacks, out.Colors.Bad.Sprint("varve lacks")},
	} {
		lines := slices.DeleteFunc(slices.Clone(r.Lines), func(l Line) bool { return l.Verdict != section.verdict })
		if len(lines) > 0 {
			fmt.Fprintf(w, "%s (%d):\n", section.title, len(lines))
		}
		for _, l := range lines {
			parts := slices.DeleteFunc([]string{l.Place(), l.Subject, l.Note}, func(s string) bool { return s == "" })
			fmt.Fprintln(w, " ", strings.Join(parts, ": "))
		}
	}
	var counts []string
	for _, kind := range slices.Sorted(maps.Keys(r.PassedOver)) {
		counts = append(counts, fmt.Sprintf("%d %s", r.PassedOver[kind], kind))
	}
	if len(counts) > 0 {
		fmt.Fprintln(w, "Passed over:", strings.Join(counts, ", "))
	}
}
