//go:build linux

package upgrades

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// History has the log's past, as a *past.Past does.
type History interface {
	Oldest() log.Revision
	ChainAt(context.Context, log.Revision) (log.Hash, error)
	ViewOnce(context.Context, log.Revision) (fsm.View, error)
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// mark says since when all nodes have a version. The state cannot say that, because the previous release must compute
// the same state. So the mark follows from the history, and a file keeps it when those records are deleted.
type mark struct {
	Version    string       `json:"version"`
	Upgraded   log.Revision `json:"upgraded"` // the last node with another version was upgraded or removed
	UpgradedNS int64        `json:"upgradedUnixNs"`
	Read       log.Revision `json:"read"`  // the mark holds up to this revision
	Chain      string       `json:"chain"` // at Read
}

func (f *Finisher) markPath() string { return filepath.Join(f.StateDir, "upgrade.json") }

// loadMark ignores a missing or damaged file. The history then gives the same time, or a later one.
func (f *Finisher) loadMark() {
	text, err := os.ReadFile(f.markPath())
	if err != nil || json.Unmarshal(text, &f.mark) != nil {
		f.mark = mark{}
	}
}

// dropMark keeps a mark that is newer than the view, as it can be while the node starts.
func (f *Finisher) dropMark(view fsm.View) error {
	if f.mark == (mark{}) || view.Revision() < f.mark.Read {
		return nil
	}
	f.mark = mark{}
	err := os.Remove(f.markPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// advanceMark makes the mark hold for a view in which all nodes have this version. If the history does not tell, the
// time counts from now: an upgrade must never be finished too early.
func (f *Finisher) advanceMark(ctx context.Context, view fsm.View) error {
	if !f.markFits(ctx, view) {
		f.mark = mark{Version: f.Version}
	}
	changed := max(view.Recovery().Revision, f.lastNodeChange(view))
	if changed <= f.mark.Read {
		return nil
	}
	readErr := f.readUpgrades(ctx, view.FinishedUpgrade().Revision, changed)
	if readErr != nil || f.mark.UpgradedNS == 0 {
		f.mark.Upgraded = view.Revision()
		f.mark.UpgradedNS = max(view.TimeNS(), f.Now().UnixNano())
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	f.mark.Read = view.Revision()
	f.mark.Chain = view.Chain().String()
	saveErr := durable.Replace(f.markPath(), 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(f.mark) })
	return errors.Join(readErr, saveErr)
}

// markFits reports whether the mark is of this upgrade and this log. Release 560ccace leaves the file behind.
func (f *Finisher) markFits(ctx context.Context, view fsm.View) bool {
	if f.mark.Version != f.Version || f.mark.Read > view.Revision() || f.mark.Read < view.FinishedUpgrade().Revision {
		return false
	}
	if f.markChecked {
		return true
	}
	f.markChecked = true
	chain, err := f.History.ChainAt(ctx, f.mark.Read)
	return errors.Is(err, log.ErrCompacted) || chain.String() == f.mark.Chain
}

// readUpgrades moves the mark to the last record up to a revision that left no node with another version. A new epoch
// moves it too: who restores a backup from before the finish may want to go back.
func (f *Finisher) readUpgrades(ctx context.Context, finished, last log.Revision) error {
	from := max(f.mark.Read, finished, f.History.Oldest())
	if from >= last {
		return nil
	}
	others := map[string]string{}
	if from > f.mark.Read {
		view, err := f.History.ViewOnce(ctx, from)
		if err != nil {
			return fmt.Errorf("versions of the nodes at revision %d: %w", from, err)
		}
		others = upgrade.OtherVersions(view, f.Version)
	}
	return f.History.Read(ctx, from+1, last, func(r log.Record) error {
		kind := log.PeekKind(r.Event)
		relevant := kind == log.KindNodeJoined || kind == log.KindNodeLeft || kind == log.KindClusterRecovered
		if r.Outcome != log.OutcomeApplied || !relevant {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		if err != nil {
			return err
		}
		before := len(others)
		switch joined := e.GetNodeJoined(); {
		case kind == log.KindClusterRecovered:
		case kind == log.KindNodeLeft:
			delete(others, e.GetNodeLeft().GetName())
		case joined.Version == f.Version:
			delete(others, joined.Name)
		default:
			others[joined.Name] = joined.Version
		}
		if len(others) < before || kind == log.KindClusterRecovered {
			f.mark.Upgraded = r.Revision
			f.mark.UpgradedNS = r.TimeNS
		}
		return nil
	})
}

func (f *Finisher) lastNodeChange(view fsm.View) log.Revision {
	seen := f.nodesSeen
	f.nodesSeen = view.Position()
	if view.SameRows(seen, fsm.ChangeNode) {
		return f.nodeChanged
	}
	changes, known := view.ChangesAfter(seen)
	if !known {
		f.nodeChanged = 0
		for n := range view.Nodes() {
			f.nodeChanged = max(f.nodeChanged, n.Revision)
		}
	}
	for _, c := range changes {
		if n, ok := view.Node(c.Name()); ok && c.Kind == fsm.ChangeNode && n.Cluster() == "" {
			f.nodeChanged = max(f.nodeChanged, n.Revision)
		}
	}
	return f.nodeChanged
}
