package logcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/owned"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

const (
	// followSync is how often new records are synced to disk.
	followSync = time.Second
	// followHeads is how often a signed head is saved with the records.
	followHeads = time.Minute
	// followCheckpointEvents is the number of events between two saved states. Questions about the past start from a
	// saved state.
	followCheckpointEvents = 50_000
	followRetry            = 2 * time.Second
	// followAnswer is how long the command waits for an answer beside the records.
	followAnswer = 10 * time.Second
)

func logFollow(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var location string
	cmd := &cobra.Command{
		Use:   "follow DIR",
		Short: "Keep a verified copy of the log, until interrupted",
		Long: `
Keep a verified copy of the log in DIR, until interrupted. The command checks the hash
chain and computes the outcome of each event again. The next run continues where this one
ended. If the node's past differs from the copy, the command says so, and ends with
exit code 1. That happens if a new epoch lacks events of the copy. Then keep DIR, and
start a new copy.

Every user who may read the log can do this, also from another machine with --server.
With several servers, the command continues at another when one fails or falls
behind. It takes nothing from a node of an older epoch than it has seen.

Commands that read the state or the events answer from DIR with --log. DIR has no flows,
so 'varve observe' and 'varve audit replay' also need --log-flows. Signed heads of the
nodes are kept in DIR/heads.

If the nodes have deleted records that the copy lacks, the command takes them from
--archive. It first checks that they link the copy's chain to that of the node.`,
		Example: "  varve log follow --server 192.0.2.1,192.0.2.2 /srv/audit\n" +
			"  varve audit why --log /srv/audit --log-node n1 --from web --to db --port 5432",
		Args: cmdline.OneArg("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var from *archive.Archive
			if location != "" {
				var err error
				from, err = archive.Open(location)
				if err != nil {
					return exit.Usagef("--archive: %w", err)
				}
			}
			c, err := conn.Dial(cmd.Context())
			if err != nil {
				return err
			}
			return followLog(cmd.Context(), out, c, from, filepath.Clean(args[0]))
		},
	}
	cmd.Flags().StringVar(&location, "archive", "",
		"the cluster's archive (s3://BUCKET/PREFIX or a folder), for records that the nodes have deleted")
	return cmd
}

// logCopy is the local copy of a log, to which `varve log follow` adds records.
type logCopy struct {
	dir string

	mu              sync.Mutex // guards the rest while followServers runs
	history         *history.History
	state           *fsm.State // after the last record
	sinceCheckpoint int        // number of events since the last saved state
	heads           *cluster.WitnessFile
	signed          *witness.Head // waits until the copy has its revision; or nil
}

// followLog keeps the copy in dir up to date. from is the archive of the cluster, or nil.
func followLog(ctx context.Context, out *output.Printer, c *api.Client, from *archive.Archive, dir string) (err error) {
	lock, err := durable.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	l, err := openCopy(ctx, out, c, dir)
	if err != nil {
		return calls.StreamEnd(ctx, err)
	}
	defer func() { err = errors.Join(err, l.close()) }()
	fmt.Fprintf(out.Stderr, "%s has the log up to revision %d, waiting for new records\n", dir, l.state.View().Revision())
	for {
		server, err := followServers(ctx, out, l, c)
		if errors.Is(err, api.ErrGap) && from != nil {
			if err = l.catchUp(ctx, server, from); err == nil {
				fmt.Fprintf(out.Stderr, "the node has deleted records; %s has them from %s, up to revision %d\n", dir, from, l.state.View().Revision())
				continue
			}
			// The archive or the node may answer later.
			if last, _ := l.history.Last(); ctx.Err() == nil && !answersNo(err) && last == l.state.View().Revision() {
				sayRetry(ctx, out, err)
				timing.Sleep(ctx, followRetry)
				continue
			}
		}
		last, _ := l.history.Last()
		switch {
		case ctx.Err() != nil:
			return nil
		case answersNo(err):
			return exit.Nof("%s ends at revision %d: %w", dir, last, err)
		case errors.Is(err, api.ErrGap):
			return errors.Join(err, fmt.Errorf("%s ends at revision %d, and the node has deleted the next records; "+
				"give the cluster's archive with --archive, or keep this copy and start a new one", dir, last))
		case connect.CodeOf(err) == connect.CodePermissionDenied, connect.CodeOf(err) == connect.CodeUnauthenticated:
			return err
		}
		return fmt.Errorf("%s ends at revision %d: %w", dir, last, err)
	}
}

// answersNo reports whether an error says that the node's log does not continue the copy.
func answersNo(err error) bool {
	unreadable := errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrUpgradeNeeded)
	return unreadable || errors.Is(err, api.ErrNewEpoch) || errors.Is(err, api.ErrOtherLog)
}

func sayRetry(ctx context.Context, out *output.Printer, err error) {
	message, _ := exit.Explain(ctx, err)
	fmt.Fprintf(out.Stderr, "cannot get new records at the moment, trying again: %s\n", message)
}

// openCopy opens the copy. If there is none, it makes one that begins with the node's oldest record.
func openCopy(ctx context.Context, out *output.Printer, c *api.Client, dir string) (*logCopy, error) {
	begin, err := mayBeginCopy(dir)
	if err != nil {
		return nil, err
	}
	if begin {
		if err := beginCopy(ctx, out, c, dir); err != nil {
			return nil, err
		}
	}
	if _, err := cluster.LoadIdentity(dir); err != nil {
		return nil, exit.Nof("%s: is not empty, and not a copy of a log; choose another directory", dir)
	}
	archive, err := past.OpenArchive(ctx, dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	head, _ := archive.History.Last()
	view, err := archive.ViewOnce(ctx, head)
	if err = errors.Join(err, archive.History.Close()); err != nil {
		return nil, err
	}
	l := &logCopy{dir: dir, state: fsm.Resume(view)}
	l.heads, err = cluster.OpenWitnessFile(filepath.Join(dir, cluster.HeadsFile))
	if err != nil {
		return nil, err
	}
	l.history, err = history.Open(historyOfCopy(dir), 0, slog.New(slog.DiscardHandler))
	return l, err
}

func historyOfCopy(dir string) string { return filepath.Join(dir, "history") }

// incompleteMark is a file that a copy has until beginCopy has finished. It also holds the first record meanwhile.
const incompleteMark = "incomplete"

// mayBeginCopy returns whether dir is empty, or has only what an interrupted beginCopy has left.
func mayBeginCopy(dir string) (bool, error) {
	if empty, err := owned.Empty(dir); err != nil || empty {
		return empty, err
	}
	if others, err := owned.BegunCopy.Others(dir); err != nil || len(others) > 0 {
		return false, err
	}
	mark := filepath.Join(dir, incompleteMark)
	info, err := os.Stat(mark)
	if err != nil || fileargs.Exists(filepath.Join(dir, cluster.IdentityFile)) { // the identity is written last
		return false, nil
	}
	if info.Size() == 0 {
		return !fileargs.Exists(historyOfCopy(dir)), nil // the history is made after the mark has its record
	}
	first, err := history.OpenFile(mark, slog.New(slog.DiscardHandler)) // in doubt, the files are not ours
	if err != nil {
		return false, nil
	}
	last, _ := first.Last()
	return first.First() >= last, first.Close()
}

// beginCopy starts a copy with the oldest record, if there is one, and the state before it.
func beginCopy(ctx context.Context, out *output.Printer, c *api.Client, dir string) (err error) {
	status, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return err
	}
	oldest, err := oldestRecord(ctx, c)
	if err != nil {
		return err
	}
	first := cmp.Or(oldest.GetRevision(), status.Msg.Revision+1)
	path := filepath.Join(dir, incompleteMark)
	// The old mark stays until the history is gone, so that the next run can begin again after a crash here.
	if err := os.RemoveAll(historyOfCopy(dir)); err != nil {
		return err
	}
	if err := os.WriteFile(path, nil, 0o640); err != nil {
		return err
	}
	if err := out.WriteFile(path, true, func(w io.Writer) error {
		stream, err := c.Log.Export(ctx, connect.NewRequest(&varvev1.ReadRequest{First: first, Last: first}))
		if err != nil {
			return err
		}
		return calls.WriteStream(w, stream)
	}); err != nil {
		return err
	}
	from, err := past.OpenArchive(ctx, path, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer from.History.Close()
	to, err := history.Open(historyOfCopy(dir), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err = to.AppendFrom(from.History); err == nil && first > 1 {
		var before fsm.View
		before, err = from.ViewOnce(ctx, log.Revision(first)-1)
		if err == nil {
			err = to.WriteCheckpoint(before.Revision(), before.WriteSnapshot)
		}
	}
	if err = errors.Join(err, to.Close()); err != nil {
		return err
	}
	if err := cluster.WriteIdentity(dir,
		cluster.Identity{Cluster: status.Msg.Cluster, Node: status.Msg.Node, ServerID: cluster.NewServerID()}); err != nil {
		return err
	}
	return errors.Join(os.Remove(path), durable.SyncDir(dir))
}

// errStopReading stops reading when the searched record is found.
var errStopReading = errors.New("found")

// followServers adds new records to the copy, until ctx ends or something fails for good. It returns the last server.
func followServers(ctx context.Context, out *output.Printer, l *logCopy, c *api.Client) (*api.Client, error) {
	seen, err := epoch.Load(l.dir)
	if err != nil {
		return nil, err
	}
	view := l.state.View()
	chain := view.Chain()
	var server atomic.Pointer[api.Client]
	tasks, ctx := errgroup.WithContext(ctx)
	every := func(interval time.Duration, do func() error) {
		tasks.Go(func() (err error) {
			for err == nil && timing.Sleep(ctx, interval) {
				err = do()
			}
			return err
		})
	}
	every(followSync, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.history.Sync()
	})
	every(followHeads, func() error { return l.saveHead(ctx, server.Load()) })
	tasks.Go(func() error {
		failed := false
		return api.Follow(ctx, []*api.Client{c}, api.FollowOptions{
			From: api.Position{Revision: uint64(view.Revision()), Chain: chain[:], Epoch: max(seen.Epoch, view.Recovery().Epoch)},
			Save: func(at api.Position) error {
				if at.Epoch <= seen.Epoch {
					return nil
				}
				seen = epoch.File{Epoch: at.Epoch}
				return seen.Save(l.dir)
			},
			OnConnect: func(from *api.Client, node string) {
				if server.Store(from); from != c || failed { // from is one of several
					fmt.Fprintf(out.Stderr, "following node %s\n", node)
				}
			},
			OnRetry: func(err error) error { failed = true; sayRetry(ctx, out, err); return nil },
		}, l.add)
	})
	err = tasks.Wait()
	return server.Load(), err
}

// add adds a record to the copy. It first checks the record's chain value and outcome, by applying the event
// to the copy's own state.
func (l *logCopy) add(r *varvev1.Record) error {
	event, err := log.Marshal(r.Event)
	if err != nil {
		return err
	}
	theirs := log.Record{Revision: log.Revision(r.Revision), TimeNS: r.TimeUnixNs, Outcome: log.Outcome(r.Outcome), Event: event}
	copy(theirs.Chain[:], r.Chain)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addRecord(theirs)
}

func (l *logCopy) addRecord(r log.Record) error {
	ours, _, err := l.state.Apply(r.Event)
	if err != nil {
		return err
	}
	samePlace := ours.Revision == r.Revision && ours.Chain == r.Chain
	if !samePlace || ours.TimeNS != r.TimeNS || ours.Outcome != r.Outcome {
		return &log.CorruptError{Revision: r.Revision, What: fmt.Sprintf(
			"the node says revision %d, chain value %.16s, outcome %v; the copy's result is revision %d, %.16s, %v",
			r.Revision, r.Chain, varvev1.Outcome(r.Outcome), ours.Revision, ours.Chain, varvev1.Outcome(ours.Outcome))}
	}
	if err := l.history.Append([]log.Record{ours}); err != nil {
		return err
	}
	if err := l.checkHead(); err != nil {
		return err
	}
	l.sinceCheckpoint++
	if l.sinceCheckpoint >= followCheckpointEvents {
		return l.saveCheckpoint()
	}
	return nil
}

// saveCheckpoint saves the state, and compresses the files of records that are complete.
func (l *logCopy) saveCheckpoint() error {
	l.sinceCheckpoint = 0
	view := l.state.View()
	if err := errors.Join(l.history.Sync(), l.history.WriteCheckpoint(view.Revision(), view.WriteSnapshot)); err != nil {
		return err
	}
	segments, err := l.history.Segments()
	for _, s := range segments {
		if s.Sealed && !s.Indexed && !s.Damaged {
			err = errors.Join(err, l.history.Pack(s.First))
		}
	}
	return err
}

// saveHead asks a node for a signed head, unless the last one is still waiting. It saves none while the node does
// not answer, which api.Follow reports.
func (l *logCopy) saveHead(ctx context.Context, c *api.Client) error {
	if c == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, followAnswer)
	defer cancel()
	r, err := c.Log.Head(ctx, connect.NewRequest(&varvev1.HeadRequest{}))
	l.mu.Lock()
	defer l.mu.Unlock()
	if answered := err == nil; !answered || l.signed != nil {
		return nil
	}
	h, err := witness.Parse(r.Msg.Line)
	if err != nil {
		return err
	}
	if last, _ := l.history.Last(); h.Revision < last {
		return nil // another node, or one that has just started
	}
	l.signed = h
	return l.checkHead()
}

// checkHead saves the waiting head when the copy has reached its revision. The head must agree with the copy, which
// nobody on the node can change.
func (l *logCopy) checkHead() error {
	h := l.signed
	last, chain := l.history.Last()
	if h == nil || h.Revision != last {
		return nil
	}
	l.signed = nil
	if h.Chain != chain {
		return &log.CorruptError{Revision: last, What: "the node has signed a different history than it has sent: " + h.String()}
	}
	return l.heads.Keep(h)
}

func (l *logCopy) close() error {
	var err error
	if last, _ := l.history.Last(); l.sinceCheckpoint > 0 && last == l.state.View().Revision() {
		err = l.saveCheckpoint()
	}
	return errors.Join(err, l.history.Close(), durable.SyncDir(l.dir))
}
