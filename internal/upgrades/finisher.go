//go:build linux

package upgrades

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// Finisher belongs on voters. Each one follows the upgrade, because each may be the leader at its end.
type Finisher struct {
	Author   self.Author
	History  History
	StateDir string
	Version  string // of this binary
	// Nodes returns the last reports of all nodes; nil if this node is not the leader.
	Nodes func() []member.State
	// CheckClock fails if this node's clock differs from those of most voters.
	CheckClock func() error
	Now        func() time.Time
	Logger     *slog.Logger

	mark        mark
	markChecked bool // its chain value was compared with the log
	endsNS      atomic.Int64
	nodeChanged log.Revision // the last change of a node, as of nodesSeen
	nodesSeen   fsm.Position
	skipped     int // how many rounds go without the reports, since there are many
}

// EndsNS returns the end of the upgrade, if this node is the leader.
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
		f.endsNS.Store(upgrade.EndUnknown)
		return f.dropMark(view)
	}
	markErr := f.advanceMark(ctx, view)
	if f.skipped > 0 {
		f.skipped--
		return markErr
	}
	nodes := f.Nodes()
	f.skipped = int(timing.Paced(0, len(nodes)) / time.Second)
	ends := endOf(nodes, view.LatestNS(f.mark.Upgraded, f.mark.UpgradedNS))
	f.endsNS.Store(ends)
	// A node that does not report may be going back just now.
	absent := func(n member.State) bool {
		return n.ServerID != "" && (n.Silent() || n.Heard.Before(time.Unix(0, ends)))
	}
	due := ends > 0 && f.Now().UnixNano() >= ends
	if !due || slices.ContainsFunc(nodes, absent) || f.CheckClock() != nil {
		return markErr
	}
	r, err := f.Author.AsAdmin(ctx, upgrade.Finish(view, f.Version))
	if err == nil {
		f.Logger.Info("the upgrade is finished", "version", f.Version, "previous", status.Previous, "revision", r.Revision)
	}
	return errors.Join(markErr, err)
}

// forever is the longest result of [Wait].
const forever = time.Duration(math.MaxInt64)

// Wait returns how long the settings of a node keep its upgrade to a version unfinished. after and atVersion are
// the values of --upgrade-finish-after and --upgrade-finish.
func Wait(after time.Duration, atVersion, version string) time.Duration {
	switch {
	case atVersion != "" && atVersion == version:
		return 0
	case after == 0:
		return forever
	}
	return after
}

// endOf returns the end of an upgrade whose last node was upgraded at a time. The longest wait counts, so that the end
// does not depend on who leads.
func endOf(nodes []member.State, upgradedNS int64) int64 {
	if nodes == nil || upgradedNS == 0 {
		return upgrade.EndUnknown
	}
	var wait time.Duration
	for _, n := range nodes {
		if !n.Worker {
			wait = max(wait, n.UpgradeWait)
		}
	}
	if wait >= forever-time.Duration(upgradedNS) {
		return upgrade.EndManual
	}
	return upgradedNS + int64(wait)
}

// Describe returns the line of `varve status`. atVersion is as in [Wait].
func Describe(s upgrade.Status, endsNS int64, now time.Time, atVersion string) string {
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
	case endsNS <= now.UnixNano():
		text += " only until all nodes report to the leader, because the time is over"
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
