package policycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/policies/manifests"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

const formatMarkdown = "markdown"

var chartFlags = [2]string{"old-charts", "new-charts"}

// diffOptions are the flags of policy diff.
type diffOptions struct {
	sides                          [2]manifests.Options
	name                           string // of the cluster
	useCluster, knownOnly, noFlows bool
	since, enforcement, at         string
}

func policyDiff(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var o diffOptions
	cmd := &cobra.Command{
		Use:   "diff OLD NEW",
		Short: "Show which connections a change of manifests opens and closes",
		Long: `
Compare two versions of manifests by their meaning, and show which connections open and
close. Each side is a file, a folder, - for standard input, a git REVISION, or
REVISION:PATH. It needs no agent and no root. Folders are read as kustomize, Flux and
Argo CD read them. What changes and cannot be read, such as a chart without --helm,
is listed.

The workloads are those in the manifests. Where a selector matches none, a stand-in such
as shop/{app=web} takes their place. With --cluster, --socket, --server, --context or
--log, both sides are laid over that cluster, and its recorded flows show which real
connections would have been cut. With --at, they are laid over the cluster of that moment,
and no flows are tested.

Exit codes: 0 nothing changes, 1 a connection does, or an object that varve cannot judge,
2 the input is invalid, 3 the cluster cannot be asked, 4 nothing is known to change, but
flows or events are missing, or an assertion matches nothing, 5 it violates an assertion.`,
		Example: `
  varve policy diff old.yaml new.yaml
  varve policy diff main HEAD -o markdown
  varve policy diff main:deploy/ deploy/ --cluster --since 3d
  varve policy diff HEAD~1 . --log today.varve`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return exit.Usagef("give OLD and NEW, not %s", human.Plural(len(args), "argument"))
			}
			if args[0] == input.StdinPath && args[1] == input.StdinPath {
				return exit.Usagef("only one side can be standard input")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.useCluster = o.useCluster || o.at+conn.Archive+conn.Socket+conn.Server+conn.Context != ""
			for i, flag := range chartFlags {
				var err error
				o.sides[i].Options, err = gitops.OptionsOf(cmd, flag)
				if err != nil {
					return err
				}
			}
			for i := range o.sides {
				o.sides[i].Helm = o.sides[0].Helm // so that a range of versions means the same on both sides
				o.sides[i].ChartsFlags = "--old-charts DIR --new-charts DIR, with a folder for each side"
				o.sides[i].ChartsShared = filepath.Clean(o.sides[0].Charts) == filepath.Clean(o.sides[1].Charts)
			}
			r, err := diff(cmd.Context(), conn, [2]string(args), o)
			if err == nil {
				err = printDiff(out, r)
			}
			if err != nil {
				// Here the exit code 1 means only that something changes.
				message, code := exit.Explain(cmd.Context(), err)
				if code == exit.No {
					code = exit.Failure
				}
				return &exit.Error{Code: code, Err: errors.New(message)}
			}
			if r.invalid != nil {
				return exit.Usagef("%w", r.invalid)
			}
			return r.assertions.exit(r.report())
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&o.useCluster, "cluster", false, "also use the workloads, policies and recorded flows of the agent's cluster")
	flags.Var(cmdline.TimeFlag(out, &o.since, "7d"), "since",
		"with a cluster: test flows seen since this `time`: "+cmdline.TimeHelp)
	flags.BoolVar(&o.noFlows, "no-flows", false, "with a cluster: do not test its recorded flows")
	flags.BoolVar(&o.knownOnly, "known-only", false, "make no stand-ins for selectors")
	flags.StringVar(&o.name, "cluster-name", "default", "without a cluster: name of the local cluster, for selectors that name one")
	flags.StringVar(&o.enforcement, "enable-policy", "",
		"enforcement mode for the workloads in the manifests: default, always or never (default: that of the cluster's nodes)")
	flags.BoolP("recursive", "R", true, "also read the subdirectories of a directory that has files of its own")
	for _, name := range []string{"since", "cluster-name", "enable-policy"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
	}
	gitops.WithCharts(gitops.WithCharts(gitops.WithHelm(gitops.WithVariables(cmd)), chartFlags[0], " of OLD"),
		chartFlags[1], " of NEW")
	return cmdline.WithAt(out, out.WithFlag(cmd, formatMarkdown), &o.at)
}

func diff(ctx context.Context, conn *connection.Connection, names [2]string, o diffOptions) (_ *diffReport, err error) {
	cluster := fsm.New(o.name).View()
	if o.useCluster {
		cluster, err = clusterView(ctx, conn, o.at)
		if err != nil {
			return nil, err
		}
		o.name = cluster.Cluster()
	}
	mode, ok := map[string]fsm.Enforcement{
		"": usualEnforcement(cluster), "default": fsm.EnforceDefault, "always": fsm.EnforceAlways, "never": fsm.EnforceNever,
	}[o.enforcement]
	if !ok {
		return nil, exit.Usagef("--enable-policy: %q is not one of default, always, never", o.enforcement)
	}
	debug.SetGCPercent(200) // most memory is in use until the end
	done := conn.Busy("reading and comparing the manifests")
	defer done()
	var sources [2]*manifests.Source
	var errs [2]error
	var wg sync.WaitGroup
	for i, name := range names {
		o.sides[i].Cluster = o.name
		wg.Go(func() { sources[i], errs[i] = manifests.Read(ctx, name, o.sides[i]) })
	}
	wg.Wait()
	if err = errors.Join(errs[:]...); err == nil {
		err = manifests.Parse(sources)
	}
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	r, err := compareAll(sources, func(sides [2]*manifests.Side) (*diffReport, error) {
		change, err := manifests.Combine(sides, cluster, mode)
		if err != nil {
			return nil, exit.Usagef("%w", err)
		}
		change.KnownOnly = o.knownOnly
		r := &diffReport{change: change}
		r.Result, err = policydiff.Compare(change.Input)
		if err == nil && len(r.Refused) > 0 {
			change.Warnings = append(change.Warnings, "no effect, since the other end refuses these connections: "+phrase.List(r.Refused, diffNames))
		}
		return r, err
	})
	done()
	if err != nil {
		return nil, err
	}
	switch {
	case !o.useCluster || o.noFlows:
	case len(r.others) > 0:
		r.change.Warnings = append(r.change.Warnings,
			"recorded flows are not tested, since several environments change; name the folder of this cluster")
	case o.at != "":
		r.change.Warnings = append(r.change.Warnings, "recorded flows are not tested with --at; `varve audit replay` takes --since and --until")
	default:
		err = replayChange(ctx, conn, r, cluster, o.since)
	}
	isLive := o.useCluster && o.at == "" && conn.Past() == nil
	if err == nil && isLive && r.replay == nil { // a replay would have this gap
		r.flows.Gaps, err = staleLog(ctx, conn.Client())
	}
	return r, err
}

// staleLog returns a gap if the node that has given the cluster's state cannot catch up with its leader.
func staleLog(ctx context.Context, c *api.Client) ([]finding.Gap, error) {
	_, err := c.Namespaces.List(ctx, calls.BeforeChange(new(varvev1.ListNamespacesRequest)))
	if connect.CodeOf(err) != connect.CodeUnavailable {
		return nil, err
	}
	return []finding.Gap{{Kind: finding.StaleLog}}, nil
}

// usualEnforcement returns the mode that all nodes have, or else the default.
func usualEnforcement(cluster fsm.View) fsm.Enforcement {
	for _, mode := range []fsm.Enforcement{fsm.EnforceAlways, fsm.EnforceNever} {
		if n := len(cluster.NodesWith(mode)); n > 0 && len(cluster.NodesWith(fsm.EnforceDefault)) == 0 {
			return mode
		}
	}
	return fsm.EnforceDefault
}

// clusterView returns the state of the agent's cluster or of --log at a moment; "" is the newest.
func clusterView(ctx context.Context, conn *connection.Connection, at string) (fsm.View, error) {
	c, err := conn.Dial(ctx)
	if err != nil {
		return fsm.View{}, err
	}
	if archived := conn.Past(); archived != nil {
		moment, err := archived.Resolve(ctx, cmp.Or(at, "now"))
		if err != nil {
			return fsm.View{}, exit.Usagef("--at: %w", err)
		}
		return archived.View(ctx, moment.Revision)
	}
	dir, err := os.MkdirTemp("", "varve-diff-")
	if err != nil {
		return fsm.View{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary folder that stays does no harm
	f, err := os.Create(filepath.Join(dir, "state.varve"))
	if err != nil {
		return fsm.View{}, err
	}
	stream, err := c.Snapshots.Save(ctx, connect.NewRequest(&varvev1.SaveSnapshotRequest{At: at}))
	if err == nil {
		err = calls.WriteStream(f, stream)
	}
	if err = cmp.Or(err, f.Close()); err != nil {
		return fsm.View{}, err
	}
	source, err := past.ReadSource(ctx, f.Name())
	if err != nil {
		return fsm.View{}, fmt.Errorf("the agent's snapshot: %w", err)
	}
	return source.State.View(), nil
}

// replayChange asks the cluster which recorded flows the changed policies would have judged differently.
func replayChange(ctx context.Context, conn *connection.Connection, r *diffReport, cluster fsm.View, since string) error {
	warn := func(text string) { r.change.Warnings = append(r.change.Warnings, text) }
	req := &varvev1.AuditReplayRequest{Source: "NEW", Since: since, OnlyChange: true}
	var documents []string
	for _, p := range r.change.Set {
		documents = append(documents, p.Set.Manifest)
	}
	req.Manifest = strings.Join(documents, "\n")
	for _, ref := range r.change.Deleted {
		if _, exists := cluster.Policy(ref); exists {
			req.Delete = append(req.Delete, ref.PB())
		}
	}
	if len(documents)+len(req.Delete) == 0 {
		if r.differs() {
			warn("recorded flows are not tested, since no policy of the cluster changes")
		}
		return nil
	}
	if len(r.changedWorkloads()) > 0 {
		warn("recorded flows are tested with the new policies, but with the labels and ports that the workloads had")
	}
	return r.askReplay(ctx, conn, req)
}

// askReplay adds the answer to a request for a replay to a report.
func (r *diffReport) askReplay(ctx context.Context, conn *connection.Connection, req *varvev1.AuditReplayRequest) error {
	resp, err := conn.Client().Audit.Replay(ctx, connect.NewRequest(req))
	if conn.Past() != nil && connect.CodeOf(err) == connect.CodeFailedPrecondition {
		message, _ := exit.Explain(ctx, err)
		r.change.Warnings = append(r.change.Warnings, "recorded flows are not tested: "+message)
		return nil
	} else if err != nil {
		return fmt.Errorf("recorded flows (--no-flows leaves them out): %w", err)
	}
	r.replay = resp.Msg
	r.flows = report.OfReplay(r.replay)
	if len(r.Changes)+len(r.undecided()) == 0 { // the rules have the same meaning for each flow that was not seen
		r.flows.Gaps = slices.DeleteFunc(slices.Clone(r.flows.Gaps), func(f finding.Gap) bool {
			return f.Kind == finding.NothingRecorded || f.Kind == finding.OpenUnknown
		})
	}
	return nil
}
