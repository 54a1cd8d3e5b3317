package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// sparingWriter writes a download of a backup. It fails before the backup uses the space that must stay free.
type sparingWriter struct {
	backup *backup
	to     io.Writer
}

func (w sparingWriter) Write(p []byte) (int, error) {
	w.backup.downloaded += int64(len(p))
	// The state is stored twice. Records are stored once, and again if their segment is split.
	if err := w.backup.checkSpace(2 * w.backup.downloaded); err != nil {
		return 0, err
	}
	return w.to.Write(p)
}

// checkSpace returns an error unless the disk has room for more bytes, beyond those that must stay free.
func (b *backup) checkSpace(more int64) error {
	if b.minFree == 0 {
		return nil
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(b.work, &disk); err != nil {
		return fmt.Errorf("--min-free: %s: %w", b.work, err)
	}
	if int64(system.FreeBytes(&disk))-more < b.minFree {
		return fmt.Errorf("--min-free: a new backup would leave less than %d bytes free, so %s is unchanged; "+
			"free some space, or choose another disk", b.minFree, b.dir)
	}
	return nil
}

// shrink makes the history in dir fit into about maxBytes; 0: no limit. Its newest checkpoint always stays.
func shrink(ctx context.Context, dir string, maxBytes int64) (err error) {
	if maxBytes == 0 {
		return nil
	}
	h, err := history.Open(dir, 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	segments, err := h.Segments()
	if err != nil {
		return err
	}
	if err := thinCheckpoints(h, segments); err != nil {
		return err
	}
	base, _ := h.Last() // the oldest state that stays
	var checkpointBytes int64
	for _, at := range slices.Backward(h.Checkpoints()) {
		size, err := h.CheckpointBytes(at)
		if err != nil {
			return err
		}
		checkpointBytes += size
		if checkpointBytes+bytesAfter(segments, at) <= maxBytes {
			base = at
		}
	}
	if checkpointBytes+bytesAfter(segments, 0) <= maxBytes {
		return nil
	}
	if err := h.SplitAt(ctx, base+1); err != nil {
		return err
	}
	return h.DropBefore(base + 1)
}

// thinCheckpoints removes each checkpoint that is larger than the records since the previous one. Every backup adds a
// checkpoint, and these would otherwise take the room of the records.
func thinCheckpoints(h *history.History, segments []history.Segment) error {
	previous := h.First() - 1
	last, _ := h.Last()
	for _, at := range h.Checkpoints() {
		if at <= previous || at == last {
			continue
		}
		size, err := h.CheckpointBytes(at)
		if err != nil {
			return err
		}
		if size <= bytesAfter(segments, previous)-bytesAfter(segments, at) {
			previous = at
			continue
		}
		if err := h.RemoveCheckpoint(at); err != nil {
			return err
		}
	}
	return nil
}

// bytesAfter estimates the size of the records after a revision.
func bytesAfter(segments []history.Segment, revision log.Revision) (sum int64) {
	for _, s := range segments {
		first := max(s.First, revision+1)
		if first <= s.Last {
			sum += s.Bytes * int64(s.Last-first+1) / int64(s.Last-s.First+1)
		}
	}
	return sum
}
