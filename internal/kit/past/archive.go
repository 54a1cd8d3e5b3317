package past

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// Archive is a history that is read without an agent: an exported file, or the directory of
// an agent, which may be running.
type Archive struct {
	*Past
	History *history.History
	Path    string
}

// HistoryLog adapts a history.History to the interface Log.
type HistoryLog struct{ *history.History }

// Head implements Log.
func (k HistoryLog) Head() (log.Revision, log.Hash) { return k.Last() }

var (
	_ Log           = HistoryLog{}
	_ Checkpoints   = HistoryLog{}
	_ withBeginning = HistoryLog{}
	_ withCursor    = HistoryLog{}
)

// OpenArchive opens an exported file, the state directory of an agent, or the log or the
// history in that directory. In an archive, "-2h" means two hours before the newest record.
func OpenArchive(ctx context.Context, path string, logger *slog.Logger) (*Archive, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	a := &Archive{Path: path}
	if info.IsDir() {
		a.History, err = history.OpenReadOnly(historyIn(path), logger)
	} else {
		a.History, err = history.OpenFile(path, logger)
	}
	if err != nil {
		return nil, err
	}
	kept := HistoryLog{a.History}
	cluster, err := clusterOf(ctx, kept)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	a.Past = New(Config{Log: kept, Cluster: cluster, Checkpoints: kept, Logger: logger})
	if head, _ := kept.Head(); head >= a.First() {
		newest, err := a.Record(ctx, head)
		if err != nil && !errors.Is(err, history.ErrLeftOut) {
			return nil, err
		}
		if err == nil {
			a.Now = func() time.Time { return time.Unix(0, newest.TimeNS) }
		}
	}
	return a, nil
}

// First is the oldest revision kept.
func (a *Archive) First() log.Revision { return a.History.First() }

// historyIn returns the directory of a history: a folder in dir, or dir itself.
func historyIn(dir string) string {
	for _, below := range []string{filepath.Join("log", "history"), "history"} {
		if info, err := os.Stat(filepath.Join(dir, below)); err == nil && info.IsDir() {
			return filepath.Join(dir, below)
		}
	}
	return dir
}

// clusterOf finds the name of the cluster that wrote a history.
func clusterOf(ctx context.Context, h HistoryLog) (string, error) {
	if meta := h.Exported(); meta != nil {
		return meta.Cluster, nil
	}
	head, _ := h.Head()
	if head == 0 {
		return "", errors.New("it has no records; name an exported file or the state directory of an agent")
	}
	for _, at := range h.Checkpoints() {
		if cluster, err := clusterOfCheckpoint(h, at); err == nil {
			return cluster, nil // a damaged record is reported by Verify
		}
	}
	found := ""
	err := h.Read(ctx, h.First(), head, func(r log.Record) error {
		if r.Outcome != log.OutcomeApplied {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		if err != nil {
			return fmt.Errorf("revision %d: %w", r.Revision, err)
		}
		found = e.GetOrigin().GetCluster()
		return errFound
	})
	if errors.Is(err, errFound) {
		return found, nil
	}
	if err != nil {
		return "", err
	}
	return "", errors.New("none of its records was applied, so its cluster is unknown")
}

var errFound = errors.New("found")

func clusterOfCheckpoint(h HistoryLog, at log.Revision) (string, error) {
	r, err := h.OpenCheckpoint(at)
	if err != nil {
		return "", err
	}
	defer r.Close()
	header, err := fsm.ReadSnapshotHeader(r)
	if err != nil {
		return "", err
	}
	return header.Cluster, nil
}
