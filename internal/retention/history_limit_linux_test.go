package retention

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// A new history has a limit by default. One that an older version began has none until an operator sets it.
func TestHistoryIsBoundedByDefault(t *testing.T) {
	cfg := &node.Config{StateDir: t.TempDir(), HistoryMaxBytes: DefaultHistoryMaxBytes, Logger: slog.New(slog.DiscardHandler)}
	limit, err := HistoryLimit(cfg)
	if err != nil || limit <= 0 || limit > defaultHistoryBytes {
		t.Fatalf("the default is %d, %v", limit, err)
	}
	dir := filepath.Join(cfg.StateDir, "history")
	opened := func() *history.History {
		h, err := history.Open(dir, 0, cfg.Logger)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = h.Close() })
		return h
	}
	h := opened()
	if err := h.Append([]log.Record{{Revision: 1, Outcome: log.OutcomeApplied, Chain: log.Next(log.Hash{}, log.Leaf(nil))}}); err != nil {
		t.Fatal(err)
	}
	if got, err := KeepOldHistory(cfg, h, limit); got != limit || err != nil {
		t.Errorf("a new history: %d, %v", got, err)
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "bounded")); err != nil { // older versions did not write this file
		t.Fatal(err)
	}
	h = opened()
	if got, err := KeepOldHistory(cfg, h, limit); got != 0 || err != nil {
		t.Errorf("a history of before: %d, %v", got, err)
	}
	cfg.HistoryMaxBytes = 300_000
	if got, err := KeepOldHistory(cfg, h, 300_000); got != 300_000 || err != nil {
		t.Errorf("a history of before with a limit: %d, %v", got, err)
	}
	if size := SegmentSize(300_000); size > 300_000/4 {
		t.Errorf("segments of %d bytes where 300000 are kept", size)
	}
}
