package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/metrics"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/server"
)

// knownHead is a revision of the log that the kernel or a witness remembers.
type knownHead struct {
	who      string
	revision log.Revision
	chain    log.Hash
	timeNS   int64
}

// knownHeads returns the revisions that the kernel and each witness remember, the newest first.
func knownHeads(cfg *Config, owner string, witnesses map[string]cluster.Witness) (out [][]knownHead, err error) {
	head, err := dataplane.ReadHead(cfg.BPFRoot, owner)
	if err != nil {
		return nil, err
	}
	if head.Revision > 0 {
		out = append(out, []knownHead{{"the kernel", head.Revision, head.Chain, head.TimeNS}})
	}
	for who, w := range witnesses {
		var known []knownHead
		heads := w.Heads()
		for i := range heads {
			h := heads[len(heads)-1-i]
			if h.Cluster == cfg.Cluster && h.Node == cfg.Node {
				known = append(known, knownHead{who, h.Revision, h.Chain, h.SignedNS})
			}
		}
		out = append(out, known)
	}
	return out, nil
}

// findConflicts returns the remembered revisions that contradict the log, unless a confirmed backup explains the
// difference. A chain value covers all earlier events. So for each witness, the search ends at the newest
// revision that agrees with the log.
func findConflicts(ctx context.Context, p *past.Past, rlog *raftlog.Log, known [][]knownHead) (out []knownHead, reasons []string, err error) {
	now := rlog.View()
	for _, memories := range known {
		for _, m := range memories {
			err := p.CheckChain(ctx, now, m.revision, m.chain, m.timeNS)
			other, contradicts := errors.AsType[*past.DivergedError](err)
			switch {
			case ctx.Err() != nil:
				return nil, nil, ctx.Err()
			case contradicts && other.Rewind != nil:
				continue // the restored backup did not have this revision
			case contradicts:
				out = append(out, m)
				reasons = append(reasons, fmt.Sprintf("%s: %s", m.who, other.What))
			}
			break // the log agrees, or no longer has this revision
		}
	}
	return out, reasons, nil
}

// ErrState is returned by Run if the state differs from the one computed from the history.
var ErrState = errors.New("a snapshot or a checkpoint of the log was changed, and the state is not the one that follows from the history: " +
	"see \"The state was changed\" in docs/recovery.md; what the kernel enforces stays in force")

// compareState starts checkState, which runs while the datapath is loaded. A node that does not vote computes
// its state from the history anyway.
func (n *node) compareState(ctx context.Context) {
	if !n.votes {
		n.waitStateCheck = func() error { return nil }
		return
	}
	ctx, stop := context.WithCancel(ctx)
	var g errgroup.Group
	g.Go(func() error { return checkState(ctx, n.past, n.log, n.met, n.Logger) })
	n.waitStateCheck = g.Wait
	n.onClose(func() error {
		stop()
		_ = g.Wait() // enforce has returned the error
		return nil
	})
}

// checkState compares the state from Raft's snapshot with the one computed from the history. Somebody who
// changes a snapshot can also correct its checksums, and could so change what the kernel enforces.
func checkState(ctx context.Context, p *past.Past, rlog *raftlog.Log, met *metrics.Metrics, logger *slog.Logger) error {
	live := rlog.View()
	replayed, err := p.ViewOnce(ctx, live.Revision())
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		logger.Warn("the state is not compared with the history", "error", err)
	case !slices.Equal(live.TableHashes(), replayed.TableHashes()):
		met.DigestMismatch(metrics.DigestState)
		return fmt.Errorf("%w: at revision %d its digest is %s, and from the history it is %s", ErrState, live.Revision(), live.Digest(), replayed.Digest())
	}
	return nil
}

// confirmedBackup is a backup that an operator has confirmed.
type confirmedBackup struct {
	by        server.Actor
	conflicts []knownHead
}

// catchUpTime is how long a node waits for missing events before it asks for an operator.
const catchUpTime = 10 * time.Second

// checkBackup compares the log with the revisions that the kernel and witnesses remember. If the log is older
// or different, the agent changes nothing in the kernel, and does not vote. It waits until other nodes have sent the missing
// events, or an operator confirms that this is a restored backup. It returns nil if the log agrees.
func (n *node) checkBackup(ctx context.Context) (*confirmedBackup, error) {
	known, err := knownHeads(n.Config, n.identity.ServerID, n.witnesses)
	if err != nil {
		return nil, err
	}
	for {
		head, _ := n.log.Head()
		found, reasons, err := findConflicts(ctx, n.past, n.log, known)
		if err != nil || len(found) == 0 {
			return nil, err
		}
		if n.epochFile.SetAside {
			return &confirmedBackup{server.Actor{Name: "cluster-recover:" + n.Node}, found}, nil
		}
		if newestOf(found) <= head || member.Alone(n.StateDir, n.identity.ServerID) {
			return n.awaitOperator(ctx, found, reasons)
		}
		// This can happen without a backup: a worker whose disk is full enforces events that it cannot store.
		n.met.NotReady("the node waits for events that it had before")
		behind, stop := context.WithCancel(ctx)
		go func() { _ = n.log.Wait(behind, newestOf(found)); stop() }()
		var confirmed *confirmedBackup
		if timing.Sleep(behind, catchUpTime) {
			confirmed, err = n.awaitOperator(behind, found, reasons)
		}
		err = cmp.Or(ctx.Err(), n.log.Err(), ignoreIfCanceled(behind, err))
		stop()
		if confirmed != nil || err != nil {
			return confirmed, err
		}
	}
}

func newestOf(all []knownHead) (newest log.Revision) {
	for _, m := range all {
		newest = max(newest, m.revision)
	}
	return newest
}

// awaitOperator answers every call with the reasons, until an operator confirms a restored backup.
func (n *node) awaitOperator(ctx context.Context, found []knownHead, reasons []string) (*confirmedBackup, error) {
	head, _ := n.log.Head()
	why := fmt.Errorf("the state directory %s is not the newest of this node, or was changed: %s. What the kernel enforces stays in force. "+
		"If it is a restored backup, confirm it: varve log confirm-backup %d", n.StateDir, strings.Join(reasons, "; "), head)
	n.Logger.Error("the agent waits for an operator", "error", why)
	n.met.NotReady("the state directory is older than the log was; an operator has to confirm that it is a restored backup")
	listener, err := n.socket.listen()
	if err != nil {
		return nil, err
	}
	newest := newestOf(found)
	by, err := server.AwaitBackup(ctx, server.Config{
		Listener: listener, Group: n.Group, ReaderGroup: n.ReaderGroup, RestoreGroup: n.RestoreGroup, Logger: n.Logger,
	}, why, head, newest)
	if err != nil {
		return nil, err
	}
	n.Logger.Warn("an operator has confirmed that the state directory is a restored backup", "by", by.Name, "revision", head, "known", newest)
	return &confirmedBackup{by, found}, nil
}

// recordBackup appends an event which says that the log continues from a backup, for consumers and audits. Other
// voters may be backups too. Then there is no leader until the operator has confirmed them, and one event may do for
// all.
func (n *node) recordBackup(ctx context.Context) error {
	if n.backup == nil {
		return nil
	}
	for conflicts := n.backup.conflicts; len(conflicts) > 0; {
		view := n.log.View()
		chain := view.Chain()
		b := &eventpb.BackupRestored{Node: n.Node, Revision: uint64(view.Revision()), Chain: chain[:]}
		var known [][]knownHead
		for _, m := range conflicts {
			b.Known = max(b.Known, uint64(m.revision))
			b.Witnesses = append(b.Witnesses, fmt.Sprintf("%s: revision %d, chain %s", m.who, m.revision, m.chain))
			known = append(known, []knownHead{m})
		}
		_, err := n.facts.Append(ctx, n.backup.by.Name, &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: b}})
		if err == nil {
			return nil
		}
		overtaken := n.log.View().Revision() > view.Revision()+1 // a rejection takes one revision itself
		if !errors.Is(err, cluster.ErrNoAnswer) && !overtaken || n.log.Err() != nil || !timing.Sleep(ctx, retryInterval) {
			return fmt.Errorf("the restored backup is not recorded: %w", err)
		}
		n.Logger.Warn("the restored backup is recorded when most voters run; confirm the backups of the others", "error", err)
		if conflicts, _, err = findConflicts(ctx, n.past, n.log, known); err != nil {
			return err
		}
	}
	return nil
}
