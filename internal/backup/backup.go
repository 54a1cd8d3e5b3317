//go:build linux

// Package backup notices at the start that the state directory is a restored backup, or was changed (docs/reference/restore.md).
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// Config says which log is checked, and who remembers it.
type Config struct {
	cluster.Identity
	StateDir, BPFRoot string
	Log               *raftlog.Log
	Past              *past.Past
	Witnesses         map[string]cluster.Witness
	// SetAside says that the node has given up its log for that of a new epoch, which needs no operator.
	SetAside bool
	// OnWait gets what the node waits for.
	OnWait func(string)
	// AwaitOperator answers every call of the API with the prompt's error, until somebody confirms the backup.
	AwaitOperator func(context.Context, epoch.Prompt) (epoch.Confirmation, error)
	Logger        *slog.Logger
}

// knownHead is a revision of the log that the kernel or a witness remembers.
type knownHead struct {
	who      string
	revision log.Revision
	chain    log.Hash
	timeNS   int64
}

// knownHeads returns the revisions that the kernel and each witness remember, the newest first.
func knownHeads(cfg Config) (out [][]knownHead, err error) {
	head, err := dataplane.ReadHead(cfg.BPFRoot, cfg.ServerID)
	if err != nil {
		return nil, err
	}
	if head.Revision > 0 {
		out = append(out, []knownHead{{"the kernel", head.Revision, head.Chain, head.TimeNS}})
	}
	for who, w := range cfg.Witnesses {
		var known []knownHead
		for _, h := range slices.Backward(w.Heads()) {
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
func (n Config) findConflicts(ctx context.Context, now fsm.View, known [][]knownHead) (out []knownHead, reasons []string, err error) {
	for _, memories := range known {
		for _, m := range memories {
			err := n.Past.CheckChain(ctx, now, m.revision, m.chain, m.timeNS)
			other, contradicts := errors.AsType[*past.DivergedError](err)
			switch {
			case ctx.Err() != nil:
				return nil, nil, ctx.Err()
			case contradicts && other.Rewind != nil:
				continue // the restored backup did not have this revision
			case contradicts:
				out = append(out, m)
				reasons = append(reasons, fmt.Sprintf("%s: %s", m.who, other.What))
			case n.SetAside && errors.Is(err, log.ErrCompacted): // the node fetches these records later, and they may differ
				out = append(out, m)
			}
			break // the log agrees, or no longer has this revision
		}
	}
	return out, reasons, nil
}

// Missing describes the revisions that the kernel or a witness remembers, and a log lacks.
type Missing struct {
	Newest log.Revision
	// Reasons are for people, and Witnesses for the event.
	Reasons, Witnesses []string
}

// FindMissing compares a log that ends with view with what the kernel and the witnesses remember. It uses only
// Identity, BPFRoot, Past and Witnesses.
func FindMissing(ctx context.Context, n Config, view fsm.View) (Missing, error) {
	known, err := knownHeads(n)
	if err != nil {
		return Missing{}, err
	}
	found, reasons, err := n.findConflicts(ctx, view, known)
	return Missing{Newest: newestOf(found), Reasons: reasons, Witnesses: describe(found)}, err
}

func describe(heads []knownHead) (lines []string) {
	for _, m := range heads {
		lines = append(lines, fmt.Sprintf("%s: revision %d, chain %s", m.who, m.revision, m.chain))
	}
	return lines
}

// Confirmed is a backup that an operator has confirmed.
type Confirmed struct {
	cfg       Config
	by        string // the actor's name
	conflicts []knownHead
}

// catchUpTime is how long a node waits for missing events before it asks for an operator.
const catchUpTime = 10 * time.Second

// Check compares the log with the revisions that the kernel and witnesses remember. If the log is older
// or different, the agent changes nothing in the kernel, and does not vote. It waits until other nodes have sent the missing
// events, or an operator confirms that this is a restored backup. It returns nil if the log agrees.
func Check(ctx context.Context, n Config) (*Confirmed, error) {
	known, err := knownHeads(n)
	if err != nil {
		return nil, err
	}
	for {
		head, _ := n.Log.Head()
		found, reasons, err := n.findConflicts(ctx, n.Log.View(), known)
		if err != nil || len(found) == 0 {
			return nil, err
		}
		if n.SetAside {
			return &Confirmed{n, "cluster-recover:" + n.Node, found}, nil
		}
		if newestOf(found) <= head || member.Alone(n.StateDir, n.ServerID) {
			return n.awaitOperator(ctx, found, reasons)
		}
		if err := n.Log.CheckSpace(); err != nil && member.Votes(n.StateDir) { // Raft takes no entries, so the node waits for its disk
			return nil, err
		}
		if n.lostByDamage(found) {
			n.Log.Vote() // most voters may be damaged
		}
		// This can happen without a backup: a worker whose disk is full enforces events that it cannot store.
		n.OnWait("the node waits for events that it had before")
		behind, stop := context.WithCancel(ctx)
		go func() { _ = n.Log.Wait(behind, newestOf(found)); stop() }() // fails only when the agent ends
		var confirmed *Confirmed
		if timing.Sleep(behind, catchUpTime) {
			confirmed, err = n.awaitOperator(behind, found, reasons)
		}
		if behind.Err() != nil { // the events have come, or the agent ends
			err = nil
		}
		err = cmp.Or(ctx.Err(), n.Log.Err(), err)
		stop()
		if confirmed != nil || err != nil {
			return confirmed, err
		}
	}
}

// lostByDamage reports whether the log itself knows that it had some revisions. Then it is no older copy.
func (n Config) lostByDamage(found []knownHead) bool { return newestOf(found) <= n.Log.LostUpTo() }

func newestOf(all []knownHead) (newest log.Revision) {
	for _, m := range all {
		newest = max(newest, m.revision)
	}
	return newest
}

// awaitOperator answers every call with the reasons, until an operator confirms a restored backup.
func (n Config) awaitOperator(ctx context.Context, found []knownHead, reasons []string) (*Confirmed, error) {
	head, _ := n.Log.Head()
	why := fmt.Errorf("the state directory %s is not the newest of this node, or was changed: %s. What the kernel enforces stays in force. "+
		"If it is a restored backup, confirm it: varve log confirm-backup %d", n.StateDir, strings.Join(reasons, "; "), head)
	waits := "the state directory is older than the log was; an operator has to confirm that it is a restored backup"
	if n.lostByDamage(found) && newestOf(found) > head {
		waits = "damage has taken events, and the node waits for a leader that has them"
		why = fmt.Errorf("%s: revisions %d to %d. What the kernel enforces stays in force. Start all voters. "+
			"If they elect nobody, run `varve cluster recover` on the one with the highest revision", waits, head+1, newestOf(found))
	}
	n.Logger.Error("the agent waits for an operator", "error", why)
	n.OnWait(waits)
	newest := newestOf(found)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() { // the log stops if the voters have begun another epoch
		select {
		case <-n.Log.Done():
			stop()
		case <-ctx.Done():
		}
	}()
	confirmed, err := n.AwaitOperator(ctx, epoch.Prompt{Why: why, Head: head, Known: newest})
	if err != nil {
		return nil, cmp.Or(n.Log.Err(), err)
	}
	n.Logger.Warn("an operator has confirmed that the state directory is a restored backup",
		"by", confirmed.By, "revision", head, "known", newest)
	return &Confirmed{n, confirmed.By, found}, nil
}

// Record appends an event which says that the log continues from a backup, for consumers and audits. Other
// voters may be backups too. Then there is no leader until the operator has confirmed them, and one event may do for
// all.
func (c *Confirmed) Record(ctx context.Context, facts *cluster.Facts) error {
	n := c.cfg
	for conflicts := c.conflicts; len(conflicts) > 0; {
		view := n.Log.View()
		chain := view.Chain()
		b := &eventpb.BackupRestored{
			Node:      n.Node,
			Revision:  uint64(view.Revision()),
			Chain:     chain[:],
			Known:     uint64(newestOf(conflicts)),
			Witnesses: describe(conflicts),
		}
		var known [][]knownHead
		for _, m := range conflicts {
			known = append(known, []knownHead{m})
		}
		_, err := facts.Append(ctx, c.by, &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: b}})
		if err == nil {
			return c.beginEpoch(ctx)
		}
		overtaken := n.Log.View().Revision() > view.Revision()+1 // a rejection takes one revision itself
		mayRetry := errors.Is(err, cluster.ErrNoAnswer) || overtaken
		if !mayRetry || n.Log.Err() != nil || !timing.Sleep(ctx, component.Retry) {
			return fmt.Errorf("the restored backup is not recorded: %w", err)
		}
		n.Logger.Warn("the restored backup is recorded when most voters run; confirm the backups of the others", "error", err)
		conflicts, _, err = n.findConflicts(ctx, n.Log.View(), known)
		if err != nil {
			return err
		}
	}
	return nil
}

// beginEpoch begins an epoch if the voters continue from a backup. A worker only takes the log that its voters have.
func (c *Confirmed) beginEpoch(ctx context.Context) error {
	n := c.cfg
	if n.SetAside || !member.Votes(n.StateDir) {
		return nil
	}
	f, err := epoch.Load(n.StateDir)
	if err != nil {
		return err
	}
	r := epoch.Recovery{Reason: "an operator has confirmed an older copy of its state directory", Known: newestOf(c.conflicts)}
	return n.record(ctx, r, max(f.Due, n.Log.View().Recovery().Epoch+1))
}

// BeginDueEpoch begins the epoch that is due because the state directory was copied, unless another voter has begun it.
// It waits for a leader. It uses only Identity, StateDir, Log and Logger.
func BeginDueEpoch(ctx context.Context, n Config, due uint64) error {
	r := epoch.Recovery{Reason: "its state directory was copied, and may lack events"}
	for err := n.record(ctx, r, due); err != nil; err = n.record(ctx, r, due) {
		if n.Log.Err() != nil || member.Alone(n.StateDir, n.ServerID) || !timing.Sleep(ctx, component.Retry) {
			return err
		}
	}
	return epoch.Update(n.StateDir, func(f *epoch.File) { f.Due = 0 })
}

// record appends the event that begins an epoch, unless the log has reached that epoch.
func (n Config) record(ctx context.Context, r epoch.Recovery, next uint64) error {
	for {
		before := n.Log.View().Revision()
		_, err := r.Record(ctx, n.Log, next, n.Node, n.ServerID)
		switch after := n.Log.View().Revision(); {
		case err == nil:
			return nil
		case errors.Is(err, log.ErrInvalid) && after == before: // the leader knows nodes that cannot read the event
			n.Logger.Warn("the log continues from a backup without a new epoch", "error", err)
			return nil
		case after <= before+1 || ctx.Err() != nil: // else an event of another node has come first
			return err
		}
	}
}
