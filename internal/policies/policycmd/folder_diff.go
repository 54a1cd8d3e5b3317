package policycmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/policies/manifests"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// maxObjectsComment is the room in a comment for the objects. The connections get the rest.
const maxObjectsComment = 15_000

// maxUnmanaged is how many objects without a set are named. The JSON has all.
const maxUnmanaged = 20

// folderDiff is the answer of `varve diff`.
type folderDiff struct {
	plan        *varvev1.ApplyObjectsResponse
	connections *diffReport // nil if no object changes
	isWhole     bool        // the sets are the whole configuration, so an object in no set is a difference
}

// Diff returns `varve diff`.
func Diff(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var files gitops.FolderFlags
	var o diffOptions
	cmd := &cobra.Command{
		Use:   "diff DIR...",
		Short: "Show what applying a folder would change in the cluster",
		Long: `
Show what 'varve apply' with the same flags would do: the objects that change, and the
connections that open and close. It changes nothing, and a reader's certificate is enough.
Where a selector matches no endpoint, a stand-in such as shop/{app=web} takes its place.
It also names the objects that are in no set, such as a policy that was added by hand.
With --prune, they count as a difference.

Exit codes, as for kubectl diff: 0 nothing differs, 1 something does, 2 the apply would be
refused, 3 the cluster cannot be asked, 4 nothing differs, but the node may lack changes,
5 the apply would violate an assertion.`,
		Example: `
  varve diff cluster/
  varve diff --prune cluster/ -o markdown
  varve diff --prune cluster/ --since 7d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var d *folderDiff
			f, err := files.Read(out, cmd, args)
			if err == nil {
				d, err = diffFolder(cmd.Context(), conn, f, o)
			}
			if err == nil {
				err = d.print(out)
			}
			if err != nil {
				message, code := exit.Explain(cmd.Context(), err)
				return &exit.Error{Code: max(code, exit.Usage), Err: errors.New(message)} // 1 means only that something differs
			}
			if d.connections != nil {
				return d.connections.assertions.exit(d.report())
			}
			return report.Exit(d.report())
		},
	}
	files.AddTo(cmd)
	cmd.Flags().Var(cmdline.TimeFlag(out, &o.since, ""), "since", "also test the recorded flows since this `time`: "+cmdline.TimeHelp)
	cmd.Flags().BoolVar(&o.knownOnly, "known-only", false, "make no stand-ins for selectors")
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	return out.WithFlag(cmd, formatMarkdown)
}

// report returns what the diff says. No gap changes that an object differs.
func (d *folderDiff) report() finding.Report {
	r := finding.Report{Broken: d.connections != nil || d.hasStrays()}
	if d.connections == nil || d.connections.replay == nil { // a replay has the gaps of the plan too
		r.Gaps = finding.DecodeGaps(d.plan.Doubts...)
	}
	if d.connections != nil {
		r.Gaps = append(r.Gaps, d.connections.report().Gaps...)
	}
	return r
}

// hasStrays reports whether the cluster differs by objects that were made by hand.
func (d *folderDiff) hasStrays() bool { return d.isWhole && len(d.plan.Unmanaged) > 0 }

// unmanagedLine names the objects that are in no set. names is their list.
func (d *folderDiff) unmanagedLine(names string) string {
	line := "In no set, so no apply changes them: " + names + "."
	if d.hasStrays() {
		line += " Add them to the folder (`varve get` prints their manifests), or delete them."
	}
	return line
}

func diffFolder(ctx context.Context, conn *connection.Connection, f *gitops.Folder, o diffOptions) (*folderDiff, error) {
	c, err := conn.Dial(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := c.Objects.Plan(ctx, connect.NewRequest(f.Request))
	if err != nil {
		return nil, err
	}
	d := &folderDiff{plan: resp.Msg, isWhole: f.Request.Prune}
	changed := slices.DeleteFunc(slices.Clone(d.plan.Objects), func(o *varvev1.AppliedObject) bool { return !gitops.FolderChanges(o) })
	if len(changed) == 0 {
		return d, nil
	}
	cluster, err := clusterView(ctx, conn, strconv.FormatUint(d.plan.BaseRevision, 10))
	if err != nil {
		return nil, err
	}
	sides, err := manifests.Planned(cluster, changed)
	if err != nil {
		return nil, err
	}
	change, err := manifests.Combine(sides, cluster, usualEnforcement(cluster))
	if err != nil {
		return nil, err
	}
	change.KnownOnly = o.knownOnly
	change.Warnings = append(gitops.FolderWarnings(d.plan), change.Warnings...)
	change.Gaps = append(change.Gaps, beyondPolicy(changed)...)
	d.connections = &diffReport{change: change}
	d.connections.assertions.add(change, "")
	d.connections.Result, err = policydiff.Compare(change.Input)
	if err != nil || o.since == "" {
		return d, err
	}
	req := &varvev1.AuditReplayRequest{Since: o.since}
	f.AskReplay(req)
	req.OnlyChange = true
	return d, d.connections.askReplay(ctx, conn, req)
}

// beyondPolicy names the changes that can open or close connections whatever policies say, such as new source ranges.
func beyondPolicy(changed []*varvev1.AppliedObject) []finding.Gap {
	var streams []string
	for _, o := range changed {
		if kind, _, _ := strings.Cut(o.Stream, "/"); !slices.Contains([]string{"policy", "namespace", "node", "assertion"}, kind) {
			streams = append(streams, o.Stream)
		}
	}
	if streams == nil {
		return nil
	}
	const why = "may change which clients reach a Service; the rows cover only policies, so review the manifests"
	return []finding.Gap{policydiff.CoverageGap(phrase.List(streams, diffNames), why)}
}

func (d *folderDiff) print(out *output.Printer) error {
	if d.connections == nil {
		gitops.WarnOfFolder(out, d.plan)
	}
	switch out.Format {
	case output.Table:
		for _, line := range d.objectLines() {
			fmt.Fprintln(out.Stdout, line)
		}
		fmt.Fprintf(out.Stdout, "Set %s: %s.\n", d.plan.Set, gitops.FolderCounts(d.plan.Objects))
		if len(d.plan.Unmanaged) > 0 {
			fmt.Fprintln(out.Stdout, d.unmanagedLine(phrase.List(d.plan.Unmanaged, maxUnmanaged)))
		}
	case formatMarkdown:
		fmt.Fprint(out.Stdout, d.objectsMarkdown())
	default:
		return d.printJSON(out)
	}
	if d.connections == nil || d.connections.replay == nil {
		report.Write(out, out.Stdout, finding.DecodeReport(nil, d.plan.Doubts))
	}
	if d.connections == nil {
		return nil
	}
	fmt.Fprintln(out.Stdout)
	d.connections.reserved = maxObjectsComment
	return printDiff(out, d.connections)
}

// objectLines has a line for each object that is not unchanged, and its diff.
func (d *folderDiff) objectLines() (lines []string) {
	for _, o := range d.plan.Objects {
		if !gitops.FolderChanges(o) && o.Reason == "" {
			continue
		}
		lines = append(lines, "# "+gitops.FolderLine(o))
		for line := range strings.Lines(o.Diff) {
			lines = append(lines, human.Printable(strings.TrimSuffix(line, "\n")))
		}
	}
	return lines
}

// objectsMarkdown lists the objects, those that are deleted first. The diffs follow if they all fit.
func (d *folderDiff) objectsMarkdown() string {
	var b markdown
	fmt.Fprintf(&b, "### Objects of the set %s\n\n%s.\n\n", b.codeSpan(d.plan.Set), gitops.FolderCounts(d.plan.Objects))
	if len(d.plan.Unmanaged) > 0 {
		fmt.Fprintf(&b, "%s\n\n", d.unmanagedLine(b.codeSpan(phrase.List(d.plan.Unmanaged, maxUnmanaged))))
	}
	omitted := 0
	for _, action := range []string{"deleted", "configured", "created", "kept"} {
		for _, o := range d.plan.Objects {
			switch {
			case o.Action != action:
			case b.Len() > maxObjectsComment/2:
				omitted++
			default:
				b.WriteString("- " + b.codeSpan(gitops.FolderLine(o)) + "\n")
			}
		}
	}
	if omitted > 0 {
		fmt.Fprintf(&b, "- and %d more; the same command without `-o markdown` lists all\n", omitted)
	}
	// Each line of a diff begins with a character of its own, so only a fence after a space could end the block.
	diffs := strings.ReplaceAll(strings.Join(d.objectLines(), "\n"), "```", "'''")
	if d.connections != nil && b.Len()+len(diffs) < maxObjectsComment {
		b.WriteString("\n<details><summary>Manifests</summary>\n\n```diff\n" + diffs + "\n```\n\n</details>\n")
	}
	return b.String()
}

func (d *folderDiff) printJSON(out *output.Printer) (err error) {
	type object struct {
		Stream string `json:"stream"`
		Action string `json:"action"`
		Reason string `json:"reason,omitempty"`
		Diff   string `json:"diff,omitempty"`
	}
	doc := struct {
		Differs     bool              `json:"differs"`
		Set         string            `json:"set"`
		Objects     []object          `json:"objects"`
		Unmanaged   []string          `json:"unmanaged,omitempty"`
		Connections json.RawMessage   `json:"connections"`
		Doubts      []json.RawMessage `json:"doubts"`
	}{Differs: d.report().Broken, Set: d.plan.Set, Unmanaged: d.plan.Unmanaged}
	doc.Doubts, err = report.GapsJSON(d.report())
	if err != nil {
		return err
	}
	for _, o := range d.plan.Objects {
		doc.Objects = append(doc.Objects, object{o.Stream, o.Action, o.Reason, o.Diff})
	}
	if d.connections != nil {
		doc.Connections, err = d.connections.json()
		if err != nil {
			return err
		}
	}
	text, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return out.PrintJSON(text)
}
