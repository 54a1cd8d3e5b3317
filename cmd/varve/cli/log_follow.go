package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/owned"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/past"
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
)

func (a *app) logFollow() *cobra.Command {
	return &cobra.Command{
		Use:   "follow DIR",
		Short: "Keep a verified copy of the log, until interrupted",
		Long: `
Keep a verified copy of the log in DIR, until interrupted. The command checks the hash
chain and computes the outcome of each event again. The next run goes on where this one
ended. If the node's past differs from the copy, the command says so, and ends with
exit code 1. After ` + "`varve cluster recover`" + `, keep DIR, and start a new copy.

Every user who may read the log can do this, also from another machine with --server.
--server may name several nodes, with commas: when one fails or falls behind, the command
goes on at another. It takes nothing from a node of an older epoch than it has seen.
Every reading command answers from DIR with --log. Signed heads of the nodes are kept in
DIR/heads.`,
		Example: "  varve log follow --server 192.0.2.1,192.0.2.2 /srv/audit\n  varve audit why --log /srv/audit --log-node n1 --from web --to db --port 5432",
		Args:    oneArg("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			servers, err := a.dialServers()
			for _, c := range servers {
				defer c.Close()
			}
			if err != nil {
				return err
			}
			return a.followLog(cmd.Context(), servers, filepath.Clean(args[0]))
		},
	}
}

// logCopy is the local copy of a log, to which `varve log follow` adds records.
type logCopy struct {
	dir             string
	history         *history.History
	state           *fsm.State // after the last record
	sinceCheckpoint int        // number of events since the last saved state
	heads           *cluster.WitnessFile
	signed          *witness.Head // waits until the copy has its revision; or nil
}

func (a *app) followLog(ctx context.Context, servers []*api.Client, dir string) (err error) {
	lock, err := durable.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	l, err := a.openCopy(ctx, servers, dir)
	if err != nil {
		return streamEnd(ctx, err)
	}
	defer func() { err = errors.Join(err, l.close()) }()
	fmt.Fprintf(a.stderr, "%s has the log up to revision %d, waiting for new records\n", dir, l.state.View().Revision())
	for {
		s, err := l.choose(ctx, servers)
		if err == nil {
			if len(servers) > 1 {
				fmt.Fprintf(a.stderr, "following node %s\n", s.status.Node)
			}
			err = l.followWhileNewest(ctx, s, servers)
		}
		last, _ := l.history.Last()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, log.ErrCorrupt), errors.Is(err, log.ErrUpgradeNeeded), connect.CodeOf(err) == connect.CodeFailedPrecondition:
			return answerNof("%s ends at revision %d: %w", dir, last, err)
		case connect.CodeOf(err) == connect.CodeOutOfRange && len(servers) > 1: // another may still have the records
			servers = slices.DeleteFunc(slices.Clone(servers), func(c *api.Client) bool { return c == s.client })
		case connect.CodeOf(err) == connect.CodePermissionDenied, connect.CodeOf(err) == connect.CodeUnauthenticated, connect.CodeOf(err) == connect.CodeOutOfRange:
			return err
		}
		if last != l.state.View().Revision() { // the state has a record that was not stored
			return fmt.Errorf("%s ends at revision %d: %w", dir, last, err)
		}
		message, _ := explain(ctx, err)
		fmt.Fprintf(a.stderr, "cannot get new records at the moment, trying again: %s\n", message)
		if !timing.Sleep(ctx, followRetry) {
			return nil
		}
	}
}

// openCopy opens the copy. If there is none, it makes one that begins with the node's oldest record.
func (a *app) openCopy(ctx context.Context, servers []*api.Client, dir string) (*logCopy, error) {
	begin, err := mayBeginCopy(dir)
	if err != nil {
		return nil, err
	}
	if begin {
		s, silent := newestServer(ctx, servers)
		if s.client == nil {
			return nil, silent
		}
		if err := a.beginCopy(ctx, s.client, dir); err != nil {
			return nil, err
		}
	}
	if _, err := cluster.LoadIdentity(dir); err != nil {
		return nil, answerNof("%s: is not empty, and not a copy of a log; choose another directory", dir)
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
	if l.heads, err = cluster.OpenWitnessFile(filepath.Join(dir, cluster.HeadsFile)); err != nil {
		return nil, err
	}
	l.history, err = history.Open(historyOfCopy(dir), slog.New(slog.DiscardHandler))
	return l, err
}

func historyOfCopy(dir string) string { return filepath.Join(dir, "history") }

// incompleteMark is a file that a copy has until beginCopy has finished. It also holds the first record meanwhile.
const incompleteMark = "incomplete"

// mayBeginCopy returns whether dir is empty, or has only what an interrupted beginCopy has left.
func mayBeginCopy(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) == 0 {
		return err == nil, err
	}
	if others, err := owned.BegunCopy.Others(dir); err != nil || len(others) > 0 {
		return false, err
	}
	mark := filepath.Join(dir, incompleteMark)
	info, err := os.Stat(mark)
	if err != nil || exists(filepath.Join(dir, cluster.IdentityFile)) { // the identity is written last
		return false, nil
	}
	if info.Size() == 0 {
		return !exists(historyOfCopy(dir)), nil // the history is made after the mark has its record
	}
	first, err := history.OpenFile(mark, slog.New(slog.DiscardHandler))
	if err != nil {
		return false, nil
	}
	last, _ := first.Last()
	return first.First() == last, first.Close()
}

// beginCopy starts a copy with the oldest record, and the state before it.
func (a *app) beginCopy(ctx context.Context, c *api.Client, dir string) (err error) {
	status, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return err
	}
	first := uint64(1)
	err = readLog(ctx, c, &varvev1.ReadRequest{Last: 0, Tail: 0}, func(r *varvev1.Record) error {
		first = r.Revision
		return errStopReading
	})
	if err != nil && !errors.Is(err, errStopReading) {
		return err
	}
	path := filepath.Join(dir, incompleteMark)
	// The old mark stays until the history is gone, so that the next run can begin again after a crash here.
	if err := os.RemoveAll(historyOfCopy(dir)); err != nil {
		return err
	}
	if err := os.WriteFile(path, nil, 0o640); err != nil {
		return err
	}
	if err := a.writeFile(path, func(w io.Writer) error {
		stream, err := c.Log.Export(ctx, connect.NewRequest(&varvev1.ReadRequest{First: first, Last: first}))
		if err != nil {
			return err
		}
		return writeStream(w, stream)
	}); err != nil {
		return err
	}
	from, err := past.OpenArchive(ctx, path, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer from.History.Close()
	to, err := history.Open(historyOfCopy(dir), slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err = to.AppendFrom(from.History); err == nil && first > 1 {
		var before fsm.View
		if before, err = from.ViewOnce(ctx, log.Revision(first)-1); err == nil {
			err = to.WriteCheckpoint(before.Revision(), before.WriteSnapshot)
		}
	}
	if err = errors.Join(err, to.Close()); err != nil {
		return err
	}
	if err := cluster.WriteIdentity(dir, cluster.Identity{Cluster: status.Msg.Cluster, Node: status.Msg.Node, ServerID: cluster.NewServerID()}); err != nil {
		return err
	}
	return errors.Join(os.Remove(path), durable.SyncDir(dir))
}

// errStopReading stops reading when the searched record is found.
var errStopReading = errors.New("found")

// follow adds new records to the copy, until ctx ends or something fails.
func (l *logCopy) follow(ctx context.Context, c *api.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	view := l.state.View()
	chain := view.Chain()
	stream, err := c.Log.Subscribe(ctx, connect.NewRequest(&varvev1.SubscribeRequest{After: uint64(view.Revision()), AfterChain: chain[:]}))
	if err != nil {
		return err
	}
	records, ended := make(chan *varvev1.Record, 1024), make(chan error, 1)
	go func() {
		defer close(records)
		for stream.Receive() {
			select {
			case records <- stream.Msg():
			case <-ctx.Done():
				return
			}
		}
		ended <- errors.Join(stream.Err(), stream.Close())
	}()
	sync, heads := time.NewTicker(followSync), time.NewTicker(followHeads)
	defer sync.Stop()
	defer heads.Stop()
	for {
		select {
		case r, more := <-records:
			if !more {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				return errors.Join(errStreamEnded, <-ended)
			}
			if err := l.add(r); err != nil {
				return err
			}
		case <-sync.C:
			if err := l.history.Sync(); err != nil {
				return err
			}
		case <-heads.C:
			if err := l.saveHead(ctx, c); err != nil {
				return err
			}
		}
	}
}

var errStreamEnded = errors.New("the node has ended the stream")

// add adds a record to the copy. It first checks the record's chain value and outcome, by applying the event
// to the copy's own state.
func (l *logCopy) add(r *varvev1.Record) error {
	event, err := log.Marshal(r.Event)
	if err != nil {
		return err
	}
	ours, _, err := l.state.Apply(event)
	if err != nil {
		return err
	}
	if uint64(ours.Revision) != r.Revision || string(ours.Chain[:]) != string(r.Chain) || ours.TimeNS != r.TimeUnixNs || varvev1.Outcome(ours.Outcome) != r.Outcome {
		return &log.CorruptError{Revision: log.Revision(r.Revision), What: fmt.Sprintf(
			"the node says revision %d, chain value %.8x, outcome %v; the copy's result is revision %d, %.8s, %v", r.Revision, r.Chain, r.Outcome, ours.Revision, ours.Chain, varvev1.Outcome(ours.Outcome))}
	}
	if err := l.history.Append([]log.Record{ours}); err != nil {
		return err
	}
	if err := l.checkHead(); err != nil {
		return err
	}
	if l.sinceCheckpoint++; l.sinceCheckpoint >= followCheckpointEvents {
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

// saveHead asks the node for a signed head, unless the last one is still waiting.
func (l *logCopy) saveHead(ctx context.Context, c *api.Client) error {
	if l.signed != nil {
		return nil
	}
	r, err := c.Log.Head(ctx, connect.NewRequest(&varvev1.HeadRequest{}))
	if err != nil {
		return err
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
	if l.signed = nil; h.Chain != chain {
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
