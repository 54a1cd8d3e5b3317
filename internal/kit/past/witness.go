package past

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/projections"
)

// HeadOf returns the head of a state as a node signs it, without the node and the time.
func HeadOf(view fsm.View) witness.Head {
	h := witness.Head{Cluster: view.Cluster(), Revision: view.Revision(), Chain: view.Chain()}
	h.SetState(view.TableHashes())
	return h
}

// DivergedError says that a node or an operator remembers a revision that this log does
// not have, or has with other events.
type DivergedError struct {
	Revision log.Revision // the remembered revision
	What     string
	// Rewind is the confirmed restore of a backup that explains the difference, or nil.
	Rewind *fsm.Rewind
}

func (e *DivergedError) Error() string {
	if r := e.Rewind; r != nil {
		return fmt.Sprintf("%s; node %s was restored from a backup that ended at revision %d, as an operator confirmed at revision %d",
			e.What, r.Node, r.Revision-1, r.Revision)
	}
	return e.What
}

// withBeginning is a Log that knows the chain value before its first record.
type withBeginning interface{ ChainBeforeFirst() log.Hash }

// withCursor is a Log that has the chain values of records which a filtered export leaves out.
type withCursor interface {
	Cursor(first log.Revision) (*history.Cursor, error)
}

// withHistory is the log of a node.
type withHistory interface{ History() *history.History }

// ChainAt returns the chain value at a revision. The error is log.ErrCompacted if the
// record is no longer kept, and ErrFuture if there is none yet.
func (p *Past) ChainAt(ctx context.Context, revision log.Revision) (log.Hash, error) {
	head, chain := p.Log.Head()
	first := p.Log.First()
	switch {
	case revision == 0:
		return log.Hash{}, nil
	case revision == head:
		return chain, nil
	case revision+1 == first:
		if b, ok := p.Log.(withBeginning); ok {
			return b.ChainBeforeFirst(), nil
		}
		if l, ok := p.Log.(withHistory); ok && l.History() != nil {
			if before := l.History().ChainBeforeFirst(); p.Log.First() == first { // retention may have gone on
				return before, nil
			}
		}
	case revision < first:
		return log.Hash{}, fmt.Errorf("revision %d (the oldest kept is %d): %w", revision, first, log.ErrCompacted)
	}
	r, err := p.Record(ctx, revision)
	if filtered, ok := p.Log.(withCursor); ok && errors.Is(err, history.ErrLeftOut) {
		return chainLeftOut(filtered.Cursor(revision))
	}
	return r.Chain, err
}

// chainLeftOut returns the chain value of a record whose event a filtered export leaves
// out.
func chainLeftOut(c *history.Cursor, err error) (log.Hash, error) {
	if err != nil {
		return log.Hash{}, err
	}
	defer c.Close()
	r, err := c.Next()
	if errors.Is(err, history.ErrLeftOut) {
		err = nil
	}
	return r.Chain, err
}

// CheckChain compares the log with a chain value that was recorded at a time. It returns
// nil, an *DivergedError, or the error of ChainAt if the value at that revision is
// unknown. now is the newest state, which lists the restored backups.
func (p *Past) CheckChain(ctx context.Context, now fsm.View, revision log.Revision, chain log.Hash, timeNS int64) error {
	other := &DivergedError{Revision: revision, Rewind: findRewind(now, revision, timeNS)}
	if head, _ := p.Log.Head(); revision > head {
		other.What = fmt.Sprintf("the log ends at revision %d, but it had reached revision %d before: the events after its end are lost", head, revision)
		return other
	}
	have, err := p.ChainAt(ctx, revision)
	if err != nil || have == chain {
		return err
	}
	other.What = fmt.Sprintf("the chain value at revision %d is %s, but was %s before: an event up to there was changed, added or removed", revision, have, chain)
	return other
}

// findRewind finds the first restored backup that explains why an older head does not match this log. Either the log used the
// head's revision again after the restore, or it is unknown where the two logs begin to differ.
func findRewind(now fsm.View, revision log.Revision, timeNS int64) *fsm.Rewind {
	for r := range now.Rewinds() {
		first := r.Revision
		if begun := now.Recovery().Revision; begun > 0 { // a worker records what it has lost only after the epoch has begun
			first = min(first, begun)
		}
		if now.Recovery().Epoch > 1 && r.Revision < now.Recovery().Revision { // the state has forgotten where r's epoch began
			first = 0
		}
		if timeNS <= r.TimeNS && revision <= r.Known && (revision >= first || r.Known < r.Revision) {
			return r
		}
	}
	return nil
}

// CheckHead compares the log with a head that a node signed: the chain value, the state, and
// the tables that the node had in force. It returns the same errors as CheckChain.
func (p *Past) CheckHead(ctx context.Context, now fsm.View, h *witness.Head) error {
	if h.Cluster != p.Cluster {
		return &DivergedError{Revision: h.Revision, What: fmt.Sprintf("it belongs to cluster %q, the log to %q", h.Cluster, p.Cluster)}
	}
	if err := p.CheckChain(ctx, now, h.Revision, h.Chain, h.SignedNS); err != nil {
		return err
	}
	view, err := p.View(ctx, h.Revision)
	if errors.Is(err, history.ErrLeftOut) || errors.Is(err, log.ErrCompacted) {
		return nil // the events are the same, but the records do not give the state
	}
	if err != nil {
		return err
	}
	if tables, differs := h.DiffersIn(view.TableHashes()); differs {
		var names []string
		for _, i := range tables {
			names = append(names, fsm.TableNames()[i])
		}
		return &DivergedError{Revision: h.Revision, What: fmt.Sprintf(
			"the state at revision %d is not the one that was signed, though the events are: a checkpoint from which it follows was changed (%s)",
			h.Revision, strings.Join(names, ", "))}
	}
	if h.InForce.IsZero() {
		return nil
	}
	tables, err := p.Tables(ctx, h.Revision, h.Node)
	if errors.Is(err, projections.ErrUnknownNode) {
		return nil
	}
	if err != nil {
		return err
	}
	if got := tables.Digest(); got != h.InForce {
		return &DivergedError{Revision: h.Revision, What: fmt.Sprintf(
			"node %s had tables of digest %s in force at revision %d, the log gives %s", h.Node, h.InForce, h.Revision, got)}
	}
	return nil
}
