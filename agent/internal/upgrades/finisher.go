// Package upgrades finishes an upgrade when its time is over, and reports it in `varve status` (ADR 123).
package upgrades

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/agent/internal/self"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/upgrade"
)

// Finisher belongs on voters. Each one follows the upgrade, because each may be the leader at its end.
type Finisher struct {
	Author   self.Author
	History  History
	StateDir string
	Version  string // of this binary
	// After is the time from the last node's upgrade to the finish. 0: the default; negative: never.
	After time.Duration
	// AtVersion, if it is Version, makes that time zero.
	AtVersion string
	// Trusted reports whether this node is the leader, and its clock agrees with those of most voters.
	Trusted func() bool
	Now     func() time.Time
	Logger  *slog.Logger

	mark        mark
	markChecked bool // its chain value was compared with the log
	endsNS      atomic.Int64
}

// EndsNS returns the end of the upgrade by the settings of this node.
func (f *Finisher) EndsNS() int64 { return f.endsNS.Load() }

// Run works until ctx ends.
func (f *Finisher) Run(ctx context.Context) {
	f.loadMark()
	reported := ""
	for range timing.Ticks(ctx, time.Second) {
		err := f.round(ctx)
		if err != nil && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			f.Logger.Warn("the upgrade may be finished later than planned", "error", err)
		}
	}
}

func (f *Finisher) round(ctx context.Context) error {
	view := f.Author.Log.View()
	status := upgrade.Of(view, f.Version)
	if !status.Unfinished || len(status.OtherVersions) > 0 {
		f.endsNS.Store(f.endAfter(0))
		return f.dropMark(view)
	}
	markErr := f.advanceMark(ctx, view)
	ends := f.endAfter(view.LatestNS(f.mark.Upgraded, f.mark.UpgradedNS))
	f.endsNS.Store(ends)
	if ends <= 0 || f.Now().UnixNano() < ends || !f.Trusted() {
		return markErr
	}
	r, err := f.Author.AsAdmin(ctx, upgrade.Finish(view, f.Version))
	if err == nil {
		f.Logger.Info("the upgrade is finished", "version", f.Version, "previous", status.Previous, "revision", r.Revision)
	}
	return errors.Join(markErr, err)
}

// endAfter returns the end of an upgrade whose last node was upgraded at a time; 0: not yet.
func (f *Finisher) endAfter(upgradedNS int64) int64 {
	ends := upgradedNS + int64(cmp.Or(f.After, upgrade.DefaultFinishAfter))
	switch {
	case f.AtVersion != "" && f.AtVersion == f.Version:
		return upgradedNS
	case ends < upgradedNS: // also for a time beyond the year 2262
		return upgrade.EndManual
	case upgradedNS == 0:
		return upgrade.EndUnknown
	}
	return ends
}

// Describe returns the line of `varve status`. atVersion is as in [Finisher].
func Describe(s upgrade.Status, endsNS int64, atVersion string) string {
	if !s.Unfinished {
		return "none is under way"
	}
	text := "not finished: you can go back to " + s.Previous
	switch {
	case len(s.OtherVersions) > 0:
		text += fmt.Sprintf("; not at %s: %s", s.Version, upgrade.ListNodes(s.OtherVersions))
	case endsNS == upgrade.EndManual:
		text += " until you run `varve cluster upgrade finish`"
	case endsNS == upgrade.EndUnknown:
		text += "; no leader has said yet until when"
	default:
		text += " until " + time.Unix(0, endsNS).UTC().Format(time.RFC3339) + ", or until `varve cluster upgrade finish`"
	}
	if atVersion != "" && atVersion != s.Version {
		text += fmt.Sprintf("; --upgrade-finish names %q, not %s", atVersion, s.Version)
	}
	waiting := slices.Concat(s.Features, s.Corrections)
	if len(waiting) == 0 {
		return text + "; no feature or correction waits"
	}
	return text + "; waiting: " + strings.Join(waiting, ", ")
}
