package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/owned"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
)

// The code in cmd*.go has the command log backup.

// backupMark is a file in each folder that `varve log backup` makes. The command replaces only folders with
// this file.
const backupMark = "made-by-varve-log-backup"

// Command returns `varve log backup`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	b := backup{out: out}
	var ifVoter bool
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Copy a running agent's log to a state directory that starts",
		Long: `
Copy the log of a running agent, with its history and newest state, to the directory
DIR. Appends continue meanwhile. The next backup to the same directory copies only new
records. Records that the agent has deleted since then stay in the backup, up to
--max-bytes. A node without a leader makes a backup too, and warns that it may be old.
The exit code is then 4.

To restore, start an agent with a copy of DIR as its --state-dir. Commands that read the
state or the events answer from DIR with --log. DIR also has this node's summaries of
flows. It always holds a complete backup, even if this command is interrupted.

With --with-keys, DIR also gets the private keys of the node and of the cluster's CA.
Workers, clients and connected clusters then continue by themselves after a restore.
Whoever can read these keys controls the cluster. A run without the flag keeps earlier keys.`,
		Example: "  varve log backup /backup/varve\n  varve log verify --log /backup/varve",
		Args:    cmdline.OneArg("DIR"),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if b.maxBytes < 0 || b.minFree < 0 {
				return exit.Usagef("--max-bytes, --min-free: must not be negative; give a size such as 2GiB, or 0 for no limit")
			}
			b.agent = c
			if ifVoter {
				votes, err := b.hasVote(cmd.Context())
				if err != nil {
					return err
				}
				if !votes {
					fmt.Fprintln(out.Stderr, "this node has no vote, so it makes no backup")
					return nil
				}
			}
			b.dir = filepath.Clean(args[0])
			return b.run(cmd.Context())
		}),
	}
	cmd.Flags().Uint64Var(&b.from, "from", 0, "first revision of a new backup (0: the oldest kept)")
	cmd.Flags().BoolVar(&b.withKeys, "with-keys", false, "also copy the keys of this voter and of the CA; only for those who may restore")
	cmd.Flags().BoolVar(&ifVoter, "if-voter", false, "do nothing at a node without a vote, so that all nodes can run the same job")
	cmd.Flags().Var(cmdline.Size(&b.maxBytes, 0), "max-bytes",
		"delete the backup's oldest records above about this size, such as 2GiB (0: never)")
	cmd.Flags().Var(cmdline.Size(&b.minFree, 0), "min-free", "fail, and keep the old backup, if the disk would have less free space than this")
	return out.WithFlag(cmd)
}

// backup is one run of `varve log backup`. It builds the new backup in the directory work, from hard links to the
// files of the old one and from new files. Then it exchanges the two directories, and removes the old one.
type backup struct {
	out       *output.Printer
	agent     *api.Client
	dir, work string
	from      uint64
	withKeys  bool
	maxBytes  int64 // of the history; 0: no limit
	minFree   int64 // bytes that must stay free on the disk

	downloaded int64 // bytes so far
}

func (b *backup) run(ctx context.Context) (err error) {
	target := b.dir
	if resolved, err := filepath.EvalSymlinks(target); err == nil { // a link to the backup stays a link
		target = resolved
	} else if place, err := os.Readlink(target); err == nil {
		return exit.Nof("%s: is a link to %s, which does not exist; mount or create that folder", target, place)
	}
	partial, publish := target+partialName, func() error { return durable.Exchange(b.work, target) }
	if durable.IsMountPoint(target) {
		partial, publish = filepath.Join(target, partialName), b.publishInside
	}
	lock, err := durable.Lock(partial)
	if err != nil {
		return err
	}
	b.work = filepath.Join(partial, "backup")
	defer func() { err = errors.Join(err, b.removeWork(), os.Remove(partial), lock.Close()) }()
	mayBeOld := calls.CatchUpWithLeader(ctx, b.agent)
	have, chain, err := b.last(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(b.removeWork(), os.Mkdir(b.work, 0o750)); err != nil {
		return err
	}
	status, err := b.agent.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return err
	}
	if err := b.copyKeys(ctx, status.Msg.ServerId); err != nil {
		return err
	}
	state, err := b.state(ctx)
	if err != nil {
		return err
	}
	view := state.State.View()
	head := view.Revision()
	if have > head || (have == head && chain != view.Chain()) {
		return b.otherLog(have)
	}
	copied := epoch.Copy{Revision: head}
	copied.Voters, err = b.voters(ctx, view)
	if err != nil {
		return err
	}
	records, err := b.records(ctx, have, head)
	if err != nil {
		return err
	}
	identity := cluster.Identity{Cluster: status.Msg.Cluster, Node: status.Msg.Node, ServerID: status.Msg.ServerId}
	if identity.ServerID != "" {
		err = cluster.WriteIdentity(b.work, identity)
	} else { // the source is an exported file, which has no server id
		identity, err = fileargs.IdentityIn(b.work, state.State.View(), identity.Cluster, identity.Node)
	}
	if err != nil {
		return err
	}
	err = raftlog.Seed(ctx, raftlog.Config{
		Dir: filepath.Join(b.work, "log"), Cluster: identity.Cluster, Raft: cluster.RaftConfig(identity), Logger: slog.New(slog.DiscardHandler),
	}, state.State, func(dir string) error { return b.fill(dir, records) })
	if err != nil {
		return err
	}
	if err := shrink(ctx, b.history(b.work), b.maxBytes); err != nil {
		return fmt.Errorf("--max-bytes: %w", err)
	}
	if err := b.checkSpace(0); err != nil {
		return err
	}
	if err := b.addSummaries(ctx); err != nil {
		return err
	}
	if err := errors.Join(copied.Save(b.work), os.WriteFile(filepath.Join(b.work, backupMark), nil, 0o640)); err != nil {
		return err
	}
	hasKeys := b.hasKeys()
	if err := publish(); err != nil {
		return err
	}
	b.report(ctx, head)
	text := fmt.Sprintf("%s %s: revision %d of cluster %s, node %s; %s new\n",
		b.dir, b.out.Colors.Good.Sprint("is a backup"), head, identity.Cluster, identity.Node, human.Plural(int(head-have), "event"))
	result := calls.Saved{Path: b.dir, MayBeOld: mayBeOld, Cluster: identity.Cluster, Node: identity.Node, Revision: head}
	if err := result.Print(b.out, "backup", text); err != nil {
		return err
	}
	if who := epoch.LockedOut(view, identity.Node); who != "" && !hasKeys {
		fmt.Fprintf(b.out.Stderr, "the backup has no keys (see --with-keys), so if the cluster continues from it, %s\n", who)
	}
	return report.Exit(calls.CopyReport(mayBeOld))
}

// removeWork removes the directory work. After the exchange that is the old backup, in which users may have put
// files. These move to the new backup.
func (b *backup) removeWork() error {
	if fileargs.Exists(filepath.Join(b.work, backupMark)) {
		if err := owned.Backup.MoveOthers(b.work, b.dir); err != nil {
			return err
		}
	}
	return os.RemoveAll(b.work)
}

// last returns the last revision in the directory and its chain value, or 0 if the directory is empty. It fails if the directory
// is not a backup of the agent's log.
func (b *backup) last(ctx context.Context) (have log.Revision, chain log.Hash, err error) {
	if empty, err := owned.Empty(b.dir, partialName); err != nil || empty {
		return 0, chain, err
	}
	if _, err := os.Stat(filepath.Join(b.dir, backupMark)); err != nil {
		return 0, chain, exit.Nof("%s: is not empty, and not a backup; choose another directory", b.dir)
	}
	if !fileargs.Exists(filepath.Join(b.dir, "log")) { // the first run on a mount point was interrupted
		return 0, chain, nil
	}
	if b.from != 0 {
		return 0, chain, exit.Usagef("--from: works only for a new backup; %s already has one", b.dir)
	}
	h, err := history.OpenReadOnly(b.history(b.dir), slog.New(slog.DiscardHandler))
	if err != nil {
		return 0, chain, err
	}
	defer h.Close()
	have, chain = h.Last()
	var found *varvev1.Record
	err = calls.ReadLog(ctx, b.agent, &varvev1.ReadRequest{First: uint64(have), Last: uint64(have)}, func(r *varvev1.Record) error {
		found = r
		return nil
	})
	switch {
	case connect.CodeOf(err) == connect.CodeOutOfRange: // the agent has deleted it; the next record or the state must continue the chain
	case err != nil:
		return 0, chain, fmt.Errorf("%s ends at revision %d, which the agent cannot read; choose an empty directory: %w", b.dir, have, err)
	case found == nil:
		return 0, chain, exit.Nof("%s: has revision %d, which the agent's log does not have yet, "+
			"so that log is new, or was restored from an older copy; choose another directory", b.dir, have)
	case log.Hash(found.Chain) != chain:
		return 0, chain, b.otherLog(have)
	}
	return have, chain, nil
}

func (b *backup) otherLog(have log.Revision) error {
	return exit.Nof("%s: is a backup of another log: its chain value at revision %d differs; choose another directory", b.dir, have)
}

func (b *backup) history(dir string) string { return filepath.Join(dir, "log", "history") }

// state gets the newest state from the agent.
func (b *backup) state(ctx context.Context) (*past.Source, error) {
	path := filepath.Join(b.work, "state")
	err := durable.Replace(path, 0o600, func(w io.Writer) error {
		stream, err := b.agent.Snapshots.Save(ctx, connect.NewRequest(&varvev1.SaveSnapshotRequest{}))
		if err != nil {
			return err
		}
		return calls.WriteStream(sparingWriter{b, w}, stream)
	})
	if err != nil {
		return nil, err
	}
	s, err := past.ReadSource(ctx, path)
	return s, errors.Join(err, os.Remove(path))
}

// records gets the records between two revisions from the agent, as a file; "" if there are none.
func (b *backup) records(ctx context.Context, have, head log.Revision) (string, error) {
	if have == head {
		return "", nil
	}
	path := filepath.Join(b.work, "records")
	req := &varvev1.ReadRequest{First: uint64(have) + 1, Last: uint64(head)}
	if have == 0 {
		req.First = b.from
	}
	err := durable.Replace(path, 0o600, func(w io.Writer) error {
		stream, err := b.agent.Log.Export(ctx, connect.NewRequest(req))
		if err != nil {
			return err
		}
		return calls.WriteStream(sparingWriter{b, w}, stream)
	})
	switch code := connect.CodeOf(err); {
	case code == connect.CodeDataLoss:
		err = fmt.Errorf("a part of the history is lost; `varve status` shows which, and a new backup can begin after it with --from: %w", err)
	case code == connect.CodeOutOfRange && have > 0:
		err = fmt.Errorf("%s ends at revision %d, and the agent no longer has the records after it; choose an empty directory: %w",
			b.dir, have, err)
	}
	return path, err
}

// fill makes the history of the new backup, from the history of the old backup and the new records.
func (b *backup) fill(dir, records string) error {
	if err := history.Clone(b.history(b.dir), dir); err != nil {
		return err
	}
	copied, err := owned.Log.Others(filepath.Dir(dir)) // removeWork moves the originals
	for _, path := range copied {
		err = errors.Join(err, os.Remove(filepath.Join(filepath.Dir(dir), path)))
	}
	if err != nil {
		return err
	}
	if records == "" {
		return nil
	}
	quiet := slog.New(slog.DiscardHandler)
	from, err := history.OpenFile(records, quiet)
	if err != nil {
		return err
	}
	defer from.Close()
	if err := from.Damage(); err != nil {
		return err
	}
	to, err := history.Open(dir, 0, quiet)
	if err != nil {
		return err
	}
	switch have, chain := to.Last(); {
	case have == 0:
		err = appendWithState(to, from)
	case chain != from.ChainBeforeFirst():
		err = b.otherLog(have)
	default:
		err = to.AppendFrom(from)
	}
	return errors.Join(err, to.Close(), os.Remove(records))
}

// appendWithState fills an empty history from an exported file: its records, and the state before them.
func appendWithState(to, from *history.History) error {
	if err := to.AppendFrom(from); err != nil || from.First() == 1 {
		return err
	}
	state, err := from.OpenCheckpoint(from.First() - 1)
	if err != nil {
		return err
	}
	defer state.Close()
	return to.WriteCheckpoint(from.First()-1, func(w io.Writer) error {
		_, err := io.Copy(w, state)
		return err
	})
}
