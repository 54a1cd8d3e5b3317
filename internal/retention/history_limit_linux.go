package retention

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/history"
)

const (
	// DefaultHistoryMaxBytes means defaultHistoryBytes, or a tenth of the disk if that is less.
	DefaultHistoryMaxBytes = -1
	defaultHistoryBytes    = 10 << 30
	// The history deletes whole segments, so a small history needs small segments.
	segmentsKept   = 16
	minSegmentSize = 64 << 10
	maxSegmentSize = 64 << 20
)

// HistoryLimit returns the size limit of the history in bytes; 0: no limit.
func HistoryLimit(cfg *node.Config) (int64, error) {
	if cfg.HistoryMaxBytes != DefaultHistoryMaxBytes {
		return cfg.HistoryMaxBytes, nil
	}
	var s unix.Statfs_t
	if err := unix.Statfs(cfg.StateDir, &s); err != nil {
		return 0, fmt.Errorf("size of the disk of %s: %w", cfg.StateDir, err)
	}
	return min(defaultHistoryBytes, int64(s.Blocks)*s.Frsize/10), nil
}

// SegmentSize returns the size of segments for a history with this limit.
func SegmentSize(limit int64) int64 {
	if limit == 0 {
		return maxSegmentSize
	}
	return min(max(limit/segmentsKept, minSegmentSize), maxSegmentSize)
}

// KeepOldHistory removes the default limit from a history that an older version began, because its users do
// not expect deletions.
func KeepOldHistory(cfg *node.Config, h *history.History, limit int64) (int64, error) {
	if cfg.HistoryMaxBytes != DefaultHistoryMaxBytes {
		return limit, nil
	}
	bounded, err := h.Bounded()
	if err != nil || bounded {
		return limit, err
	}
	cfg.Logger.Info("an older version began this history, or its file `bounded` is lost, so it has no limit; set --history-max-bytes to limit it", "suggested", limit)
	return 0, nil
}
