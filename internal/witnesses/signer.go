package witnesses

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/projections"
)

// The code in signer*.go signs heads of the log and stores them with the witnesses (ADR 20).

const (
	// signInterval is how often a new head is signed and stored, if the log has new events.
	signInterval = 10 * time.Second
	// Up to smallState rows, each head has the hash of the state. Above that, each event pays for rowsPerEvent rows.
	smallState   = 20_000
	rowsPerEvent = 64
	// keyLife is how long a key is used.
	keyLife = 90 * 24 * time.Hour
	// lastHeadTimeout is how long signing and storing the last head may take when the agent stops.
	lastHeadTimeout = 2 * time.Second
)

// OpenWitnesses opens the files with heads on this machine. witnessFile may be empty.
func OpenWitnesses(stateDir, witnessFile string) (map[string]cluster.Witness, error) {
	paths := []string{filepath.Join(stateDir, cluster.HeadsFile)}
	if witnessFile != "" {
		paths = append(paths, witnessFile)
	}
	out := map[string]cluster.Witness{}
	for _, path := range paths {
		f, err := cluster.OpenWitnessFile(path)
		if err != nil {
			return nil, err
		}
		out[path] = f
	}
	return out, nil
}

// Signer is the part.
type Signer struct {
	*SigningKeys
	// Hold calls a function with what is in force, and keeps it in force meanwhile.
	Hold func(context.Context, func(fsm.View, *projections.Tables) error) error
	// Sync makes the history durable up to a revision.
	Sync func(log.Revision) error
	// Witnesses is by name, for messages.
	Witnesses map[string]cluster.Witness
	// Announce appends the description of the node, with its next key.
	Announce func(context.Context) error

	newest atomic.Pointer[witness.Head]
	hashed atomic.Uint64 // see isStateDue
}

// Newest returns the last head that Run has signed, or nil.
func (s *Signer) Newest() *witness.Head { return s.newest.Load() }

// Head implements server.Signer. It signs the newest state that is in force.
func (s *Signer) Head(ctx context.Context) (*witness.Head, error) { return s.headFrom(ctx, 0, true) }

var errNoNews = errors.New("no new revision is in force")

// headFrom is Head, but returns errNoNews for a revision before first. Unless whole is set, it may leave out the state.
func (s *Signer) headFrom(ctx context.Context, first log.Revision, whole bool) (*witness.Head, error) {
	var view fsm.View
	var tables *projections.Tables
	err := s.Hold(ctx, func(v fsm.View, t *projections.Tables) error {
		view, tables = v, t // hashing them must not delay the next change
		return nil
	})
	if err != nil {
		return nil, err
	}
	if view.Revision() < first {
		return nil, errNoNews
	}
	var h witness.Head
	if whole || isStateDue(view, log.Revision(s.hashed.Load())) {
		h = past.HeadOf(view)
	} else {
		h = witness.Head{Cluster: view.Cluster(), Revision: view.Revision(), Chain: view.Chain()}
		h.SetState(nil) // all releases read this as a head that says nothing about the state
	}
	isWhole := tables != nil && len(tables.Locked) == 0 // no audit could compute the digest of a lockdown
	if isWhole && tables.Revision == view.Revision() && !view.IsDraft() {
		h.InForce = tables.Digest()
	}
	return s.Sign(h)
}

// isStateDue reports whether a head should have the hash of the state, which reads all rows. hashed is the revision of the
// last stored head that has it.
func isStateDue(view fsm.View, hashed log.Revision) bool {
	rows := view.Len()
	return rows <= smallState || hashed == 0 || int(view.Revision()-hashed)*rowsPerEvent >= rows
}

// Run stores a new head at regular intervals, and a last one when ctx ends. It also replaces an old key.
func (s *Signer) Run(ctx context.Context) error {
	t := time.NewTicker(signInterval)
	defer t.Stop()
	last := log.Revision(0)
	for {
		select {
		case <-ctx.Done():
			end, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastHeadTimeout)
			defer cancel()
			s.keep(end, log.Revision(s.hashed.Load()), true)
			return nil
		case <-t.C:
			last = s.keep(ctx, last, false)
			s.renew(ctx)
		}
	}
}

// keep stores the current head if it is newer than after, and returns the newest stored revision.
func (s *Signer) keep(ctx context.Context, after log.Revision, whole bool) log.Revision {
	h, err := s.headFrom(ctx, after+1, whole)
	if errors.Is(err, errNoNews) {
		return after
	}
	if err == nil {
		s.newest.Store(h)
		// After a power loss, a head beyond the history would look like an old copy, and the node would not vote.
		err = s.Sync(h.Revision)
	}
	for _, w := range s.Witnesses {
		if err == nil {
			err = w.Keep(h)
		}
	}
	if err != nil {
		if ctx.Err() == nil {
			s.logger.Warn("a head of the log could not be stored with all witnesses; the next one is tried soon", "error", err)
		}
		return after
	}
	if len(h.Tables) > 0 {
		s.hashed.Store(uint64(h.Revision))
	}
	return h.Revision
}

// renew makes a new key if the one in use is too old, or its file is lost.
func (s *Signer) renew(ctx context.Context) {
	_, since, err := cluster.LoadKey(s.dir)
	if err == nil && time.Since(since) < keyLife {
		return
	}
	if _, err = cluster.NextKey(s.dir); err == nil {
		err = s.Announce(ctx)
	}
	if err != nil && ctx.Err() == nil {
		s.logger.Warn("the node could not change its key for signing, and keeps the old one", "error", err)
	}
}
