package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/log"
)

// The file anchors contains the chain value before each segment, written when the segment
// is begun. With it, a segment of another log is recognized, even if it has the right name.
// The records of a segment only show that they belong together. The neighbouring segments
// would show that they belong to this log, but they may be lost.
//
//	anchor = first revision u64 | chain before it [32] | CRC32C of the 40 bytes before u32
const (
	anchorsFile = "anchors"
	anchorSize  = 8 + 32 + 4
)

// readAnchors reads all valid anchors. Without any, only the neighbours can be compared.
func (h *History) readAnchors() (map[log.Revision]log.Hash, error) {
	b, err := os.ReadFile(filepath.Join(h.dir, anchorsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	anchors := map[log.Revision]log.Hash{}
	for ; len(b) >= anchorSize; b = b[anchorSize:] {
		if log.Checksum(b[:anchorSize-4]) == binary.LittleEndian.Uint32(b[anchorSize-4:]) {
			anchors[log.Revision(binary.LittleEndian.Uint64(b))] = log.Hash(b[8:40])
		}
	}
	return anchors, nil
}

// anchor stores the chain value before a segment.
func (h *History) anchor(first log.Revision, before log.Hash) error {
	f, err := os.OpenFile(filepath.Join(h.dir, anchorsFile), os.O_WRONLY|os.O_CREATE, fileMode)
	if err != nil {
		return err
	}
	end, err := f.Seek(0, 2)
	if err == nil {
		b := binary.LittleEndian.AppendUint64(nil, uint64(first))
		b = append(b, before[:]...)
		b = binary.LittleEndian.AppendUint32(b, log.Checksum(b))
		_, err = f.WriteAt(b, end-end%anchorSize) // replaces an incomplete anchor at the end
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// anchorOrLog is like anchor, but logs an error instead of returning it. The next Open tries again.
func (h *History) anchorOrLog(first log.Revision, before log.Hash) {
	if err := h.anchor(first, before); err != nil {
		h.logger.Warn("cannot store the anchor of a history segment; the next start tries again", "revision", first, "error", err)
	}
}

// checkAnchors excludes sealed segments of another log, and adds missing anchors for the
// others.
func (h *History) checkAnchors() error {
	anchors, err := h.readAnchors()
	if err != nil {
		return err
	}
	for i, seg := range h.segments {
		if seg.unreadable != nil {
			continue
		}
		before, known := anchors[seg.first]
		switch {
		case !known && !h.readOnly:
			h.anchorOrLog(seg.first, seg.before)
		case known && before != seg.before && i < len(h.segments)-1:
			seg.unreadable = seg.corrupt(0, seg.first, fmt.Sprintf("header continues chain %s, but the segment that was begun here continues %s: it belongs to another log", seg.before, before))
			h.addLost(seg.first, seg.next-1, seg.unreadable)
		}
	}
	return nil
}
