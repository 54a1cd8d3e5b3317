package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// The file floor contains the revision with which the history begins. Earlier ones were
// deleted, or never existed here. With it, missing segments at the beginning are recognized
// as lost.
//
//	floor = revision u64 | CRC32C of the 8 bytes before u32
const (
	floorFile = "floor"
	floorSize = 8 + 4
)

// readFloor returns 0 if there is no valid file, as in directories of older versions.
func (h *History) readFloor() (log.Revision, error) {
	b, err := os.ReadFile(filepath.Join(h.dir, floorFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	if len(b) != floorSize || log.Checksum(b[:8]) != binary.LittleEndian.Uint32(b[8:]) {
		h.logger.Warn("cannot check whether the beginning of the history is lost: the file is damaged, and is written again", "file", filepath.Join(h.dir, floorFile))
		return 0, nil
	}
	return log.Revision(binary.LittleEndian.Uint64(b)), nil
}

// setFloor stores the floor durably.
func (h *History) setFloor(first log.Revision) error {
	b := binary.LittleEndian.AppendUint64(nil, uint64(first))
	b = binary.LittleEndian.AppendUint32(b, log.Checksum(b))
	err := durable.Replace(filepath.Join(h.dir, floorFile), fileMode, func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	})
	if err == nil {
		h.floor = first
	}
	return err
}

// boundedFile exists in each history that was begun after a default for its size was
// introduced. Older histories are not limited by the default (docs/adr/0011).
const boundedFile = "bounded"

func (h *History) markBounded() error {
	if len(h.segments) > 0 {
		return nil
	}
	return durable.Replace(filepath.Join(h.dir, boundedFile), fileMode, func(io.Writer) error { return nil })
}

// Bounded reports whether the default size applies to the history. It does not if an older
// version began it.
func (h *History) Bounded() (bool, error) {
	_, err := os.Stat(filepath.Join(h.dir, boundedFile))
	if errors.Is(err, fs.ErrNotExist) {
		h.mu.RLock()
		defer h.mu.RUnlock()
		return len(h.segments) == 0, nil
	}
	return err == nil, err
}

// checkFloor records the revisions that are missing before the first segment. If a
// directory has no floor, it begins with its first file.
func (h *History) checkFloor() (err error) {
	if h.floor, err = h.readFloor(); err != nil || len(h.segments) == 0 {
		return err
	}
	first := h.segments[0].first
	switch {
	case h.floor == 0 && !h.readOnly:
		return h.setFloor(first)
	case h.floor != 0 && h.floor < first:
		h.addLost(h.floor, first-1, &log.CorruptError{Revision: h.floor, What: fmt.Sprintf(
			"history %s begins with revision %d, and earlier files are missing; %s or, if there is no copy, remove %s to accept the loss",
			h.dir, first, remedyMissing, filepath.Join(h.dir, floorFile))})
	}
	return nil
}
