package gitops

import (
	"bufio"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/guard"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in objectcmd*.go has the commands for objects of all kinds: `varve apply` and `varve get`.

// applyOptions are the flags that `varve diff` lacks.
type applyOptions struct {
	commit, requestID string
	dryRun, wait      bool
	watch             guard.Flag
}

// ApplyCommand returns `varve apply`.
func ApplyCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var files FolderFlags
	var o applyOptions
	cmd := &cobra.Command{
		Use:   "apply DIR...",
		Short: "Apply a folder of manifests as one change",
		Long: `
Apply policies, Namespaces, Services, EndpointSlices, ServiceExports, the labels of Nodes,
IP pools, the objects of L2 announcements and BGP, and Assertions. One event makes all
changes and names the git commit, so one 'varve undo' undoes them. If a file is invalid, or
a part of the folder cannot be read, nothing changes. Objects of other kinds are skipped.

The objects join a set, which is named after the folder and its git repository. --prune
deletes those of the set that the files no longer have, unless another set has them too.
With standard input or several paths, --prune needs --set.

The command returns once all nodes enforce the change. The other nodes get three seconds,
or with --wait 30 seconds if they can be reached.` + report.ChangeHelp + guard.Help,
		Example: `
  varve apply cluster/
  varve apply --prune --wait cluster/
  varve apply --watch 1m cluster/
  varve apply --prune --set shop teams/shop/`,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if err := fsm.CheckCommit(o.commit); err != nil {
				return exit.Usagef("--commit: %w", err)
			}
			f, err := files.Read(out, cmd, args)
			if err != nil {
				return err
			}
			req := f.Request
			req.Commit = o.commit
			req.RequestId = o.requestID
			req.Wait = o.wait
			req.WatchNs = o.watch.NS()
			if !cmd.Flags().Changed("commit") {
				if err := f.NameCommit(cmd.Context()); err != nil {
					out.Warn(human.Printable(err.Error()) + "; the event names no commit, unless you give --commit")
				}
			}
			if err := o.watch.Check(cmd.Context(), c); err != nil {
				return err
			}
			call := c.Objects.Apply
			if o.dryRun {
				call = c.Objects.Plan
			}
			resp, err := call(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			r := finding.DecodeReport(nil, resp.Msg.Doubts)
			if len(resp.Msg.Behind) > 0 {
				r = report.OfChange(resp.Msg.Behind)
			}
			if out.Format == output.Table {
				printApplied(out, req, resp.Msg, o.dryRun)
			}
			if err := o.watch.Await(cmd.Context(), c, out, resp.Msg.Guard, &r); err != nil {
				return err
			}
			resp.Msg.Doubts = finding.Encode(r.Gaps...)
			err = out.Print(resp.Msg, func() { report.Write(out, out.Stderr, r) })
			return cmp.Or(err, report.Exit(r))
		}),
	}
	files.AddTo(cmd)
	flags := cmd.Flags()
	flags.StringVar(&o.commit, "commit", "", "id of the git commit that the event names (default: HEAD of the folder's repository)")
	flags.StringVar(&o.requestID, "request-id", "", "idempotency key: a retry with the same key changes nothing again")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only list what would change; 'varve diff' shows more")
	flags.BoolVar(&o.wait, "wait", false, "wait until the change is in force on all nodes that can be reached, and name the others")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "wait")
	o.watch.AddTo(cmd)
	return out.WithFlag(cmd)
}

func printApplied(out *output.Printer, req *varvev1.ApplyObjectsRequest, resp *varvev1.ApplyObjectsResponse, dryRun bool) {
	WarnOfFolder(out, resp)
	w := bufio.NewWriter(out.Stdout)
	for _, o := range resp.Objects {
		fmt.Fprintln(w, FolderLine(o))
	}
	of := "set " + resp.Set
	if req.Commit != "" {
		of += fmt.Sprintf(", commit %.12s", req.Commit)
	}
	if req.Uncommitted {
		of += " with uncommitted changes"
	}
	fmt.Fprintf(w, "%s: %s; %s\n", of, FolderCounts(resp.Objects), recordedCommit(req, resp, dryRun))
	if len(resp.StaysOpen) > 0 {
		fmt.Fprintf(w, "stays open on nodes: %s\n", strings.Join(resp.StaysOpen, "; "))
	}
	if resp.Nodes > 0 {
		fmt.Fprintf(w, "in force on %s\n", human.Plural(int(resp.Nodes), "node"))
	}
	_ = w.Flush() // like the prints of other commands
}

// recordedCommit says what the log has got.
func recordedCommit(req *varvev1.ApplyObjectsRequest, resp *varvev1.ApplyObjectsResponse, dryRun bool) string {
	kept := "which objects the set has"
	if req.RequestId != "" {
		kept = "the request id, and " + kept
	}
	switch {
	case dryRun:
		return "a dry run, nothing was recorded"
	case resp.Revision == 0:
		return "nothing was recorded"
	case !slices.ContainsFunc(resp.Objects, FolderChanges):
		return fmt.Sprintf("revision %d records only %s", resp.Revision, kept)
	}
	return fmt.Sprintf("recorded at revision %d, which `varve undo %[1]d` undoes", resp.Revision)
}
