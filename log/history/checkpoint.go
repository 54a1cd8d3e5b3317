package history

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// A checkpoint is the state at one revision, from which later states can be replayed.
// History stores its bytes, compressed. Package fsm defines their content, which includes
// checksums, digest and chain value. A checkpoint is written under a temporary name, and
// renamed when it is durable. So every existing one is complete.
const (
	checkpointSuffix = ".checkpoint"
	// fileMode is the mode of all files of a history.
	fileMode = 0o640
)

func checkpointName(at log.Revision) string {
	return durable.Name(uint64(at), checkpointSuffix)
}

func parseCheckpointName(name string) (log.Revision, bool) {
	return parseRevision(name, checkpointSuffix)
}

// Checkpoints returns the revisions that have a checkpoint, sorted.
func (h *History) Checkpoints() []log.Revision {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Clone(h.checkpoints)
}

// WriteCheckpoint stores the state at a revision. write must write its bytes. Appends may
// run at the same time. After an error, there is no such checkpoint.
func (h *History) WriteCheckpoint(at log.Revision, write func(io.Writer) error) error {
	return h.WriteCompressedCheckpoint(at, func(w io.Writer) error {
		z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
		if err != nil {
			return err
		}
		return errors.Join(write(z), z.Close())
	})
}

// WriteCompressedCheckpoint is WriteCheckpoint for bytes that are compressed with zstd already.
func (h *History) WriteCompressedCheckpoint(at log.Revision, write func(io.Writer) error) error {
	if h.readOnly {
		return fmt.Errorf("history %s: %w", h.dir, errReadOnly)
	}
	h.checkpointing.Lock()
	defer h.checkpointing.Unlock()
	path := filepath.Join(h.dir, checkpointName(at))
	if err := durable.Replace(path, fileMode, write); err != nil {
		return fmt.Errorf("checkpoint of revision %d: %w", at, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if i, exists := slices.BinarySearch(h.checkpoints, at); !exists {
		h.checkpoints = slices.Insert(h.checkpoints, i, at)
	}
	return nil
}

// OpenCheckpoint opens a checkpoint. The reader must check its content.
func (h *History) OpenCheckpoint(at log.Revision) (io.ReadCloser, error) {
	if h.meta != nil {
		return h.openExportedState(at)
	}
	f, err := os.Open(filepath.Join(h.dir, checkpointName(at)))
	if errors.Is(err, fs.ErrNotExist) {
		err = &log.CorruptError{Revision: at, What: fmt.Sprintf("checkpoint %s is missing", filepath.Join(h.dir, checkpointName(at)))}
	}
	if err != nil {
		return nil, err
	}
	z, err := zstd.NewReader(bufio.NewReaderSize(f, 1<<16), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &checkpointReader{z, f, filepath.Join(h.dir, checkpointName(at)), at}, nil
}

// checkpointReader adds the name of the file to errors of the decompression.
type checkpointReader struct {
	z    *zstd.Decoder
	f    *os.File
	path string
	at   log.Revision
}

func (c *checkpointReader) Read(b []byte) (int, error) {
	n, err := c.z.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = &log.CorruptError{Revision: c.at, What: fmt.Sprintf("checkpoint %s: %v; remove it, and varve creates another one", c.path, err)}
	}
	return n, err
}

func (c *checkpointReader) Close() error {
	c.z.Close()
	return c.f.Close()
}

// CheckpointBytes returns the size of a checkpoint's file.
func (h *History) CheckpointBytes(at log.Revision) (int64, error) {
	info, err := os.Stat(filepath.Join(h.dir, checkpointName(at)))
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// RemoveCheckpoint removes a checkpoint and its file.
func (h *History) RemoveCheckpoint(at log.Revision) error {
	h.mu.Lock()
	if i, exists := slices.BinarySearch(h.checkpoints, at); exists {
		h.checkpoints = slices.Delete(h.checkpoints, i, i+1)
	}
	h.mu.Unlock()
	if err := os.Remove(filepath.Join(h.dir, checkpointName(at))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("checkpoint of revision %d: %w", at, err)
	}
	return nil
}
