// Package logcmd has the commands that read, copy and verify the log, and append to it.
package logcmd

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/cli/witnessflag"
	"github.com/varve-net/varve/internal/kit/guardnote"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/trialnote"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
)

// Log returns `varve log`.
func Log(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("log", "Read, follow, verify and append to the log", `
The log holds every event, in order, from the first one on. All state follows from
it. With -o json a record is one line of JSON, with -o yaml one document.`, `
  varve log tail -f
  varve log read --from 1 --to 20 --kind policy-set
  varve log verify
  varve log export -f yesterday.varve --since -2d --until -1d
  varve log verify --log yesterday.varve
  varve log backup /backup/varve
  varve log revert 4711
  varve log append event.json`)
	cmd.AddCommand(logTail(conn, out), logRead(conn, out), logExport(conn, out), logAppend(conn, out),
		logVerify(conn, out), logHead(conn, out), logFollow(conn, out), logConfirmBackup(conn, out))
	return cmd
}

// withFilter adds the flags that choose records by their content.
func withFilter(cmd *cobra.Command, f *varvev1.Filter) {
	cmd.Flags().StringSliceVar(&f.Kinds, "kind", nil, "only these kinds, e.g. policy-set")
	cmd.Flags().StringSliceVar(&f.StreamPrefixes, "stream", nil, "only these streams, and streams below them, e.g. policy or endpoint/shop")
	cmd.Flags().StringSliceVar(&f.Actors, "actor", nil, "only events of actors whose name has this as a whole part, e.g. uid=1000 or anna")
	cmd.Flags().BoolVar(&f.Related, "related", false,
		"also events of other kinds and streams that may have changed the same objects, e.g. a removed node")
	_ = cmd.RegisterFlagCompletionFunc("actor", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("kind", cobra.FixedCompletions(render.KindNames(), cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("stream", cobra.FixedCompletions([]string{"policy/", "namespace/", "endpoint/", "node/", "note/"},
		cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveNoSpace))
}

func checkFilter(f *varvev1.Filter) error {
	for _, k := range f.Kinds {
		if _, err := log.ParseKind(k); err != nil {
			return exit.Usagef("--kind: %q is not one of %s", k, strings.Join(render.KindNames(), ", "))
		}
	}
	for _, prefix := range f.StreamPrefixes {
		if err := subscription.CheckPrefix(prefix); err != nil {
			return exit.Usagef("--stream: %w", err)
		}
	}
	return nil
}

func logRead(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := &varvev1.ReadRequest{Filter: &varvev1.Filter{}}
	cmd := &cobra.Command{
		Use:     "read",
		Short:   "Read records by revision",
		Example: "  varve log read --from 17 --to 17 -o yaml\n  varve log read --stream policy/ -o json | jq .event.actor.name",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if req.Last != 0 && req.First > req.Last {
				return exit.Usagef("--from %d: is after --to %d", req.First, req.Last)
			}
			if err := checkFilter(req.Filter); err != nil {
				return err
			}
			printer, found := recordPrinter{out: out, withChanges: len(req.Filter.StreamPrefixes) > 0}, false
			err := calls.ReadLog(cmd.Context(), c, req, func(r *varvev1.Record) error { found = true; return printer.print(r) })
			if err == nil && !found && len(req.Filter.StreamPrefixes) > 0 {
				fmt.Fprintln(out.Stderr, "no record matches; --stream takes whole names without wildcards, such as policy or note/deploy")
			}
			return err
		}),
	}
	withSpan(out, cmd, req)
	withFilter(cmd, req.Filter)
	return out.WithFlag(cmd)
}

// withSpan adds the flags that choose records by revision and time.
func withSpan(out *output.Printer, cmd *cobra.Command, req *varvev1.ReadRequest) {
	cmd.Flags().Uint64Var(&req.First, "from", 0, "first revision (0: the oldest kept)")
	cmd.Flags().Uint64Var(&req.Last, "to", 0, "last revision (0: the newest)")
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Since), "since", "only records after this revision or time: "+cmdline.MomentHelp)
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Until), "until", "only records up to this revision or time")
	for _, flag := range []string{"since", "until"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.NoFileCompletions)
	}
}

func logTail(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := &varvev1.ReadRequest{Filter: &varvev1.Filter{}}
	var follow bool
	cmd := &cobra.Command{
		Use:   "tail",
		Short: "Show the newest records, and with -f also new ones",
		Example: `
  varve log tail
  varve log tail -f -n 0 --stream policy/
  varve log tail -f --since 17 -o json`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkFilter(req.Filter); err != nil {
				return err
			}
			c, err := conn.Dial(cmd.Context())
			if err != nil {
				return err
			}
			if req.Since != "" {
				req.Tail = 0
			}
			return tailLog(cmd.Context(), out, c, req, follow)
		},
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false,
		"also show each new record, until interrupted, or until no node of --server has answered for 30s")
	cmd.Flags().Uint64VarP(&req.Tail, "lines", "n", 10, "how many of the newest records")
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Since), "since", "all records after this revision or time: "+cmdline.MomentHelp)
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	cmd.MarkFlagsMutuallyExclusive("lines", "since")
	withFilter(cmd, req.Filter)
	return out.WithFlag(cmd)
}

// tailLog prints the last records. With follow, it then prints new ones.
func tailLog(ctx context.Context, out *output.Printer, c *api.Client, req *varvev1.ReadRequest, follow bool) error {
	filter := req.Filter
	printer := recordPrinter{out: out, withChanges: len(filter.StreamPrefixes) > 0}
	at, err := lastRecords(ctx, c, req, printer.print)
	if err != nil || !follow {
		return err
	}
	save := func(next api.Position) error { at = next; return nil }
	err = calls.StreamEnd(ctx,
		api.Follow(ctx, []*api.Client{c}, api.FollowOptions{From: at, Filter: filter, Save: save, OnRetry: retryTail(ctx, out)}, printer.print))
	if errors.Is(err, api.ErrNewEpoch) || errors.Is(err, api.ErrOtherLog) || errors.Is(err, api.ErrGap) { // the error says where to go on
		fmt.Fprintf(out.Stderr, "the output ends at revision %d\n", at.Revision)
	} else if err != nil {
		fmt.Fprintf(out.Stderr, "the output ends at revision %d; `varve log tail -f --since %[1]d` continues there\n", at.Revision)
	}
	return err
}

// tailPatience is how long `varve log tail -f` tries to connect again. A restart of the agent takes less.
const tailPatience = 30 * time.Second

// retryTail returns the OnRetry of `varve log tail -f`. It reports the first failure of a series, and gives up after
// tailPatience.
func retryTail(ctx context.Context, out *output.Printer) func(error) error {
	var first, last time.Time
	return func(err error) error {
		if time.Since(last) > tailPatience/2 {
			first = time.Now()
			sayRetry(ctx, out, err)
		}
		last = time.Now()
		if last.Sub(first) > tailPatience {
			return err
		}
		return nil
	}
}

// lastRecords calls fn for the records that the Filter of a request chooses, with its Since or Tail. It returns the position
// up to which it has read.
func lastRecords(
	ctx context.Context, c *api.Client, req *varvev1.ReadRequest, fn func(*varvev1.Record) error,
) (end api.Position, err error) {
	if _, err := strconv.ParseUint(req.Since, 10, 64); err == nil {
		// This read is empty. The node answers it when it has the revision, so the position below is not before that.
		if err := calls.ReadLog(ctx, c, &varvev1.ReadRequest{Since: req.Since, Until: req.Since}, fn); err != nil {
			return end, err
		}
	}
	status, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return end, err
	}
	head := status.Msg.Revision
	end = (api.Position{Revision: head, Chain: status.Msg.Chain, Epoch: status.Msg.Epoch})
	wantsNone := req.Tail == 0 && req.Since == ""
	if head == 0 || wantsNone {
		return end, nil
	}
	return end, calls.ReadLog(ctx, c, &varvev1.ReadRequest{Last: head, Filter: req.Filter, Since: req.Since, Tail: req.Tail}, fn)
}

// recordPrinter prints records one by one, as lines of a table or as items of the chosen format.
type recordPrinter struct {
	out    *output.Printer
	header bool
	// withChanges shows why an apply or a restore is in a stream.
	withChanges bool
}

func (p *recordPrinter) print(r *varvev1.Record) error {
	if p.out.Format != output.Table {
		return p.out.PrintItem(r)
	}
	const all, fits = "%-9v %-29s %-18s %-36s %s", "%-8v %-24s %-18s %s"
	columns := []any{"REVISION", "TIME", "KIND", "STREAM", "BY"}
	cells := []any{r.Revision, p.out.Time(r.TimeUnixNs), r.Kind, r.Event.GetStream(), human.OrDash(author.Text(r.Event.GetActor().GetName()))}
	format, reason := all, "  "
	if width := p.out.Width(); width > 0 && width < 120 {
		format, reason, columns, cells = fits, "\n         ", columns[:4], cells[:4]
	}
	if !p.header {
		p.header = true
		if _, err := fmt.Fprintf(p.out.Stdout, format+"\n", columns...); err != nil {
			return err
		}
	}
	line := fmt.Sprintf(format, cells...)
	if r.Outcome == varvev1.Outcome_OUTCOME_REJECTED {
		line += reason + p.out.Colors.Bad.Sprint("rejected: ") + r.Reason
	}
	text := guardnote.Sentence(log.Revision(r.Revision), r.Event) + lagnote.Sentence(r.Event) + trialnote.Sentence(r.Event)
	if text != "" {
		line += reason + human.Printable(text)
	}
	if p.withChanges {
		line += changeText(r)
	}
	_, err := fmt.Fprintln(p.out.Stdout, line)
	return err
}

// listedChanges is how many changes of a record the table shows.
const listedChanges = 3

// changeText returns the end of a record's line. Scripts expect one line for each record.
func changeText(r *varvev1.Record) string {
	var all []string
	for _, c := range r.Changes {
		all = append(all, c.Kind+" "+c.Stream)
	}
	text := phrase.List(all, listedChanges)
	if r.ChangesUnknown != "" {
		text += " (perhaps more, since " + r.ChangesUnknown + ")"
	}
	if text == "" {
		return ""
	}
	return "  changes: " + strings.TrimSpace(text)
}

func logVerify(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var witnesses *witnessflag.Flag
	var peers bool
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Recompute the hash chain and replay the log",
		Long: strings.TrimSpace(`
Check the checksums and the hash chain of all records, replay them, and compare the
result with the checkpoints and the live state. With --log, do so without an agent for a
state directory or an exported file; for a state directory, also try whether an agent
would start with it. The exit code is 1 if something is wrong, and the first bad
revision and its file are named.

This does not find a log that somebody has rewritten as a whole, with all its checksums.
Only a head that was kept elsewhere (` + "`varve log head`" + `) tells: with --witness, the exit code is 1 if
the past up to it is another one, and 4 if no head can be compared any more. Do it on a
copy, on a machine that nobody else has changed.

With --peers it compares this node's events and state with those of every other node
instead, and says who differs, since which revision, and in which table. The exit code is 1
if a node differs, and else 4 if one cannot be compared.`),
		Example: "  varve log verify\n  varve log verify --log copy.varve --witness heads\n" +
			"  varve log verify --log /var/lib/varve\n  varve log verify --log yesterday.varve",
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signed := lastSigned(conn.Archive) // first, since an agent may be using the directory
			c, err := conn.Dial(cmd.Context())
			if err != nil {
				return unopened(out, err)
			}
			lines, err := witnesses.Lines()
			if err != nil {
				return err
			}
			if peers && (conn.Archive != "" || len(lines) > 0) {
				return exit.Usagef("--peers: cannot be combined with --log or --witness")
			}
			if peers {
				return comparePeers(cmd.Context(), out, c)
			}
			resp, err := c.Log.Verify(cmd.Context(), connect.NewRequest(&varvev1.VerifyRequest{Witnesses: lines}))
			if err != nil {
				return err
			}
			v := resp.Msg
			conn.AddArchiveFindings(v)
			if conn.Archive != "" && v.Problem == "" {
				problem, err := testStart(cmd.Context(), out, conn.Archive, signed, v)
				if err != nil {
					return err
				}
				if problem != "" {
					v.Problem = "an agent could not start with it: " + problem
				}
			}
			r := witnessflag.Report(v.Testimonies)
			r.Broken = r.Broken || !verified(v)
			return report.PrintBeside(out, v, r, func() { showVerify(out, v) })
		},
	}
	witnesses = witnessflag.Add(conn, cmd)
	cmd.Flags().BoolVar(&peers, "peers", false, "compare with all other nodes")
	return out.WithFlag(cmd)
}

// unopened makes the error of a log that is too damaged to open into the verdict of `log verify`.
func unopened(out *output.Printer, err error) error {
	if !errors.Is(err, log.ErrCorrupt) {
		return err
	}
	v := &varvev1.VerifyResponse{Problem: err.Error()}
	if at, ok := errors.AsType[*log.CorruptError](err); ok {
		v.BadRevision = uint64(at.Revision)
	}
	if err := out.Print(v, func() {}); err != nil {
		return err
	}
	return &exit.Error{Code: exit.No, Err: err}
}

// replayed tells whether the records begin with the first one, so that they could be replayed.
func replayed(v *varvev1.VerifyResponse) bool { return len(v.ReplayDigest) > 0 }

func verified(v *varvev1.VerifyResponse) bool {
	if v.Problem != "" || v.BadRevision != 0 {
		return false
	}
	return !replayed(v) || hex.EncodeToString(v.ReplayDigest) == hex.EncodeToString(v.StateDigest)
}
