package logapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// lostPositions remembers the revisions after which subscribers wanted to resume before the log had them. A subscriber
// retries, and must not succeed when new events have got these revisions.
type lostPositions struct {
	mu        sync.Mutex
	revisions []log.Revision
}

// has reports whether a revision is beyond the log, or was when somebody asked for it.
func (p *lostPositions) has(after log.Revision, now fsm.View) bool {
	const most = 1024
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.revisions, after) {
		return true
	}
	if after <= now.Revision() {
		return false
	}
	p.revisions = append(p.revisions[max(0, len(p.revisions)-most+1):], after)
	return true
}

// CheckResume returns an error if a client has read other events up to a revision than this log has, since it
// would then miss events. chain is the chain value that the client has for that revision; it may be empty.
func (s *Service) CheckResume(ctx context.Context, after log.Revision, chain []byte) error {
	now := s.Log.View()
	if len(chain) == 0 {
		if now.Recovery().Epoch > 0 && after > now.Revision() && s.Members != nil { // this node may only be behind
			if err := s.Members.Current(); err != nil {
				return connect.NewError(connect.CodeUnavailable, fmt.Errorf(
					"after: %d, but this node has only revision %d, and cannot tell whether the later ones are lost: %w; try again, or give after_chain",
					after, now.Revision(), err))
			}
			if err := s.awaitPosition(ctx, after); err != nil {
				return err
			}
			now = s.Log.View()
		}
		for r := range now.Rewinds() {
			if after >= r.Revision && after <= r.Known {
				return apierr.FailedPrecondition(
					"after: there were two different revisions %d, since node %s was restored from a backup that ended at revision %d: "+
						"give after_chain, the chain value of the record that you have read, or read from revision %d on",
					after, r.Node, r.Revision-1, r.Revision)
			}
		}
		if begun := now.Recovery(); begun.Epoch > 0 && s.lost.has(after, now) {
			return apierr.FailedPrecondition(
				"after: %d was asked for before this log had it, and epoch %d has begun at revision %d: "+
					"the revisions that you have read since may be lost; give after_chain, or read from revision %d on",
				after, begun.Epoch, begun.Revision, begun.Revision)
		}
		return nil
	}
	if len(chain) != len(log.Hash{}) {
		return apierr.Invalid("after_chain: %d bytes, want %d", len(chain), len(log.Hash{}))
	}
	if err := s.awaitPosition(ctx, after); err != nil {
		return err
	}
	now = s.Log.View()
	err := s.Past.CheckChain(ctx, now, after, log.Hash(chain), 0)
	if _, contradicts := errors.AsType[*past.DivergedError](err); contradicts {
		return apierr.FailedPrecondition("after_chain: this log differs from the one that you have read: %w%s",
			err, s.adviceOnEpochs(ctx, now, after))
	}
	return s.subscriptionError(after, err) // memory may still have the next records, but they may be of another log
}

// awaitPosition lets the node catch up with a reader that comes from another one. It fails if the node cannot tell
// whether the log has that revision.
func (s *Service) awaitPosition(ctx context.Context, after log.Revision) error {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaderTimeout) // the reader tries again, also at other nodes
	defer cancel()
	return s.States.AwaitRevision(ctx, "after", after)
}

// awaitWitnessed lets the node catch up with signed heads. It leaves invalid ones to [witnesses.Checker.Check].
func (s *Service) awaitWitnessed(ctx context.Context, lines []string) error {
	var newest log.Revision
	for _, line := range lines {
		if h, err := witness.Parse(line); err == nil && h.Cluster == s.Cluster {
			newest = max(newest, h.Revision)
		}
	}
	return s.States.AwaitRevision(ctx, "the revision of a witness", newest)
}

// adviceOnEpochs says from where a reader must read again, whose records up to a revision may be of an older epoch. It
// returns "" if no epoch has begun up to there.
func (s *Service) adviceOnEpochs(ctx context.Context, now fsm.View, after log.Revision) string {
	const most = 8 // each needs the state before it
	var epochs []string
	var from log.Revision
	for begun, looks := now.Recovery(), 1; begun.Epoch > 0; looks++ {
		first := begun.Revision
		for r := range now.Rewinds() {
			if r.Revision+1 == begun.Revision { // the confirmation of a backup is the first new record
				first = r.Revision
			}
		}
		if first <= after {
			epochs, from = append(epochs, fmt.Sprintf("epoch %d at revision %d", begun.Epoch, first)), first
		}
		if begun.Epoch == 1 {
			break
		}
		before, err := s.Past.View(ctx, first-1)
		if err != nil || looks == most {
			if epochs != nil {
				epochs, from = append(epochs, "and perhaps earlier epochs"), s.Log.First()
			}
			break
		}
		begun = before.Recovery()
	}
	switch len(epochs) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("; the cluster has begun %s, so keep what you have read, and read again from there", epochs[0])
	}
	return fmt.Sprintf("; the cluster has begun %s; "+
		"keep what you have read, and read again from the first epoch after yours, in doubt from revision %d",
		strings.Join(epochs, ", "), from)
}
