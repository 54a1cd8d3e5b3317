//go:build linux

package upgrades

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in corrections*.go switches an upgraded cluster to the corrected rules as soon as every node knows them (ADR 63).
// A correction that would change the verdict of a real workload or of a recorded flow waits for an admin (ADR 160).

// correctionsInterval is how often the leader looks whether all nodes know a missing correction.
const correctionsInterval = time.Second

// CorrectionSwitch is the part. Each node has one for its status, and that of the leader appends.
type CorrectionSwitch struct {
	Author self.Author
	// Leads reports whether this node is the leader.
	Leads func() bool
	// Next returns the event that enables what all nodes know and a view lacks, or nil.
	Next func(fsm.View) *eventpb.Event
	// AnnounceGateways appends this node's gateways. It may be nil.
	AnnounceGateways func(context.Context) error
	// Replay returns the recorded flows of all nodes whose verdict a correction would change. It may be nil.
	Replay func(context.Context, fsm.Correction) ([]string, error)
	Logger *slog.Logger

	reviews  reviews
	reported string // the last error
}

var (
	_ component.Starter = (*CorrectionSwitch)(nil)
	_ component.Checker = (*CorrectionSwitch)(nil)
)

// Start lets a single node switch before it serves, as far as that needs no review.
func (s *CorrectionSwitch) Start(ctx context.Context) error {
	view := s.Author.Log.View()
	s.reviews.noteWithoutRisk(view)
	s.report(ctx, s.append(ctx, view, func(x fsm.Correction) bool { return !IsPossible(view, x) }))
	return nil
}

// Run returns when the cluster has all corrections.
func (s *CorrectionSwitch) Run(ctx context.Context) error {
	for s.Author.Log.View().MissingCorrections() != nil {
		s.try(ctx)
		rest := min(restShare*s.reviews.took, longestRest)
		if !timing.Sleep(ctx, max(rest, correctionsInterval)) {
			break
		}
	}
	return nil
}

func (s *CorrectionSwitch) try(ctx context.Context) {
	view := s.Author.Log.View()
	s.reviews.compareRules(ctx, view)
	s.report(ctx, s.append(ctx, view, func(x fsm.Correction) bool {
		harmless := s.reviews.isHarmless(ctx, x, s.Replay)
		return harmless && !s.Author.Log.View().MayDiffer(view, fsm.ChangePolicy)
	}))
}

func (s *CorrectionSwitch) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && err.Error() != s.reported {
		s.reported = err.Error()
		s.Logger.Warn("the cluster could not switch to corrected rules; it is tried again", "error", err)
	}
}

// append enables the harmless ones of the corrections that all nodes know, if this node is the leader.
func (s *CorrectionSwitch) append(ctx context.Context, view fsm.View, isHarmless func(fsm.Correction) bool) error {
	if !s.Leads() {
		return nil
	}
	e := s.Next(view)
	if e == nil {
		return nil
	}
	enabled := e.GetCorrectionsEnabled()
	mustWait := func(x fsm.Correction) bool { return slices.Contains(ImpactOfCorrections(), x) && !isHarmless(x) }
	named := slices.DeleteFunc(fsm.CorrectionsIn(enabled.Corrections), mustWait)
	if len(named) == 0 {
		return nil
	}
	enabled.Corrections = fsm.NameCorrections(named...)
	// A pool that has waited for this correction comes at once, before the nodes have named their gateways.
	if enabled.Corrections.PoolsAroundNodes && s.AnnounceGateways != nil {
		if err := s.AnnounceGateways(ctx); err != nil {
			return err
		}
	}
	r, err := s.Author.AsAdmin(ctx, e)
	if err == nil {
		s.Logger.Info("the cluster has switched to corrected rules", "revision", r.Revision, "corrections", fmt.Sprint(named))
	}
	return err
}

// Checks has the line of `varve status` about corrections that wait. It never fails, so that an upgrade goes on.
func (s *CorrectionSwitch) Checks() []component.Check {
	if s.Author.Log.View().MissingCorrections() == nil {
		return nil
	}
	return []component.Check{{Name: "corrections", Run: func(context.Context) (string, error) {
		return s.reviews.describe(s.Author.Log.View()), nil
	}}}
}
