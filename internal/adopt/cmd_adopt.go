package adopt

import (
	"fmt"
	"path"
	"path/filepath"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/shell"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

func adoptCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var window time.Duration
	cmd := &cobra.Command{
		Use:   "adopt",
		Short: "Show each namespace's next step towards default deny",
		Long: `
Show the stage of each namespace, why it must wait, and the commands of its next step.

  open      its connections are not known yet
  observed  no new connection for --window, and each workload has run
  tried     its proposed policies would have dropped nothing for --window
  enforced  policies isolate each of its pods in both directions

Nothing is changed. The exit code is 0, or 4 if varve could not see some flows.`,
		Example: `
  varve policy adopt
  varve policy adopt -n shop --window 7d`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			namespace, _ := cmd.Flags().GetString("namespace") // the flag exists
			req := &varvev1.AdoptionProgressRequest{Namespace: namespace, WindowNs: int64(window)}
			resp, err := c.Adoption.Progress(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			for _, n := range resp.Msg.Namespaces {
				compareWithFiles(n)
			}
			answer := finding.Report{Gaps: finding.DecodeGaps(resp.Msg.Doubts...)}
			return report.Print(out, resp.Msg, answer, func() { showProgress(out, resp.Msg.Namespaces) })
		}),
	}
	cmd.Flags().Var(cmdline.Lifetime(&window, defaultWindow), "window", "how long to observe without a new connection, and how long to try")
	_ = cmd.RegisterFlagCompletionFunc("window", cobra.NoFileCompletions) // the flag exists
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), "")
}

// compareWithFiles takes a trial's result back if its folder is here, and has other policies now.
func compareWithFiles(n *varvev1.NamespaceProgress) {
	if path.Base(n.TrialFolder) != n.Namespace { // any other folder may have files that were never meant
		return
	}
	dir := filepath.FromSlash(n.TrialFolder)
	manifests, err := storedManifestsIn(dir, n.Namespace)
	isElsewhere := err == nil && manifests == nil
	if isElsewhere || (err == nil && digestOf(manifests) == n.TrialDigest) {
		return
	}
	n.Stage, n.Next, n.Commands = observed, "Try the policies again", []string{"varve policy try " + shell.Word(dir)}
	n.Waiting, n.WaitUntilUnixNs = []string{"the files in " + dir + " differ from those of the trial"}, 0
}

// storedManifestsIn returns the policies of a namespace in a folder, as a trial stores them.
func storedManifestsIn(dir, namespace string) (all []*varvev1.ReplayManifest, _ error) {
	files, err := folder{dir: dir}.read()
	for _, f := range files {
		if path.Base(f.Path) == intent.Ledger {
			continue
		}
		for o, err := range (input.File{Name: f.Path, Text: []byte(f.Text)}).Objects() {
			if err != nil {
				return nil, err
			}
			if o.Class != input.Policy {
				continue
			}
			p, _, err := policy.ParseObject(f.Path, o, policy.Options{})
			if err != nil {
				return nil, err
			}
			if p.Ref.Namespace == namespace {
				all = append(all, &varvev1.ReplayManifest{Text: policy.StoredManifest(p.Set)})
			}
		}
	}
	return all, err
}

func showProgress(out *output.Printer, all []*varvev1.NamespaceProgress) {
	g := output.NewGrid("NAMESPACE", "PODS", "STAGE", "WAIT UNTIL")
	for _, n := range all {
		until := "-"
		if n.WaitUntilUnixNs != 0 {
			until = out.Time(n.WaitUntilUnixNs)
		}
		g.Add(n.Namespace, fmt.Sprint(n.Pods), n.Stage, until)
	}
	out.PrintGrid(g, "No namespace has a pod.")
	for _, n := range all {
		fmt.Fprintf(out.Stdout, "\n%s: %s.\n", n.Namespace, human.Printable(n.Next))
		for _, reason := range n.Waiting {
			fmt.Fprintln(out.Stdout, "  -", human.Printable(reason))
		}
		for _, command := range n.Commands {
			fmt.Fprintln(out.Stdout, "  "+human.Printable(command))
		}
	}
}
