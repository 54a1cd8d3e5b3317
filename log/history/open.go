package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

// open lists the segments, and reads the last one completely.
func (h *History) open() error {
	if !h.readOnly {
		if err := os.MkdirAll(h.dir, 0o750); err != nil {
			return err
		}
	}
	entries, err := os.ReadDir(h.dir)
	if err != nil {
		return err
	}
	var firsts []log.Revision
	for _, e := range entries {
		if first, ok := parseName(e.Name()); ok {
			firsts = append(firsts, first)
		}
		if at, ok := parseCheckpointName(e.Name()); ok {
			h.checkpoints = append(h.checkpoints, at)
		}
		// A crash can leave files that were being written.
		if name, ok := strings.CutSuffix(e.Name(), durable.Unfinished); ok && isOwnFile(name) && !h.readOnly {
			if err := os.Remove(filepath.Join(h.dir, e.Name())); err != nil {
				return err
			}
		}
	}
	slices.Sort(firsts)
	slices.Sort(h.checkpoints)
	for i, first := range firsts {
		seg := &segment{path: filepath.Join(h.dir, segmentName(first))}
		if i < len(firsts)-1 {
			seg.next = firsts[i+1]
			err = h.openSealed(seg, first)
		} else {
			err = h.openLast(seg, first)
		}
		if err != nil {
			return err
		}
	}
	if err := h.checkAnchors(); err != nil {
		return err
	}
	if err := h.checkFloor(); err != nil {
		return err
	}
	if len(h.segments) > 0 && !h.readOnly {
		if err := h.findGaps(); err != nil {
			return err
		}
		// Records that the previous process left in the page cache become durable here.
		h.synced = h.segments[0].first - 1
		if err := h.syncLocked(); err != nil {
			return err
		}
		return h.sealLarge()
	}
	return nil
}

// sealLarge begins a new segment if the last one exceeds the current maximum size, because
// only sealed segments are packed and deleted.
func (h *History) sealLarge() error {
	last := h.segments[len(h.segments)-1]
	if h.file == nil || last.end <= h.segmentSize || last.next == last.first {
		return nil
	}
	_, err := h.createSegment(last.next, h.chain)
	if durable.IsFull(err) {
		return nil // the next Append does it
	}
	return err
}

// openSealed reads the header of a segment. If it is damaged, only this segment cannot be
// read.
func (h *History) openSealed(seg *segment, first log.Revision) error {
	f, err := os.Open(seg.path)
	if err != nil {
		return err
	}
	defer f.Close()
	seg.header, err = readHeader(f, seg.path, first)
	if errors.Is(err, log.ErrCorrupt) {
		seg.first, seg.unreadable = first, err
		h.addLost(first, seg.next-1, err)
	} else if err != nil {
		return err
	}
	h.segments = append(h.segments, seg)
	return nil
}

// readHeader reads and checks the header of a segment file.
func readHeader(f io.ReaderAt, path string, first log.Revision) (header, error) {
	b := make([]byte, headerSize)
	n, err := f.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return header{}, err
	}
	head, problem := parseHeader(b[:n])
	if problem == "" && (head.version == 0 || head.version > versionPacked) {
		return header{}, fmt.Errorf("segment %s: format version %d, but this varve reads %d: %w", path, head.version, versionPacked, log.ErrUpgradeNeeded)
	}
	if problem == "" && head.first != first {
		problem = fmt.Sprintf("header says that revision %d is the first, but the name says %d", head.first, first)
	}
	if problem != "" {
		return header{}, (&segment{path: path}).corrupt(0, first, problem)
	}
	return head, nil
}

// openLast reads every record of the last segment, and cuts off an incomplete write. It
// keeps the file open for writing.
func (h *History) openLast(seg *segment, first log.Revision) (err error) {
	mode := os.O_RDWR
	if h.readOnly {
		mode = os.O_RDONLY
	}
	f, err := os.OpenFile(seg.path, mode, 0)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil || h.readOnly {
			f.Close()
		}
	}()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if seg.header, err = readHeader(f, seg.path, first); err != nil {
		return h.openTornHeader(f, seg, first, info.Size(), err)
	}
	if seg.version == versionPacked {
		defer f.Close()
		return h.openLastPacked(f, seg, info.Size())
	}
	seg.next, seg.end, seg.indexed = seg.first, headerSize, true
	chain := seg.before
	r := frames{f: f, offset: headerSize, end: info.Size()}
	for {
		whole, problem, err := r.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		var rec log.Record
		if problem == "" {
			rec, problem = parseRecord(whole)
		}
		if problem == "" && rec.Revision != seg.next {
			// The checksum is right, so no crash caused the wrong revision.
			return h.openDamaged(f, seg, info.Size(), chain, fmt.Sprintf("has revision %d, want %d", rec.Revision, seg.next))
		}
		if problem != "" {
			torn, err := h.truncateTornWrite(f, seg, info.Size(), problem)
			if err == nil && !torn {
				return h.openDamaged(f, seg, info.Size(), chain, problem)
			}
			if err != nil {
				return err
			}
			break
		}
		seg.addMarkLocked(rec.Revision, seg.end, chain)
		seg.next, seg.end, chain = rec.Revision+1, r.offset, rec.Chain
	}
	if !h.readOnly {
		h.file = f
	}
	h.chain = chain
	h.segments = append(h.segments, seg)
	return nil
}

// openLastPacked is openLast for a packed segment, which is no longer written to. It is the last one if a crash came
// before the first record after it. It has an end mark.
func (h *History) openLastPacked(f *os.File, seg *segment, size int64) error {
	ended, end := false, int64(0)
	seg.next, h.chain = seg.first, seg.before
	err := walkBlocks(f, size, func(b *blockHeader, offset int64) bool {
		end = offset + blockHeaderSize + int64(b.payload)
		if b.kind == blockRecords || b.kind == blockEnd {
			seg.next, h.chain = b.after(), b.chain
		}
		ended = b.kind == blockEnd
		return !ended
	})
	if err != nil {
		return err
	}
	if !ended {
		cause := seg.corrupt(size, seg.next, "the file ends without an end mark: it was cut off")
		if seg.next == seg.first && !h.readOnly {
			return h.renameDamaged(seg, cause)
		}
		h.addLostEnd(cause)
	}
	if ended && end != size && seg.exported {
		h.addLostEnd(seg.corrupt(end, seg.next, fmt.Sprintf("there are %d bytes after its end", size-end)))
	}
	h.segments = append(h.segments, seg)
	return nil
}

// truncateTornWrite cuts off the bytes from seg.end, where there is no record, if they come from an
// incomplete last write. That is so if there is no valid record in them. Otherwise the
// bytes stay.
func (h *History) truncateTornWrite(f *os.File, seg *segment, size int64, problem string) (torn bool, err error) {
	rest := make([]byte, size-seg.end)
	if _, err := f.ReadAt(rest, seg.end); err != nil {
		return false, err
	}
	if findRecord(rest, seg.next) >= 0 {
		return false, nil
	}
	if h.readOnly {
		return true, nil // an agent may be writing
	}
	if err := f.Truncate(seg.end); err != nil {
		return false, err
	}
	if err := f.Sync(); err != nil {
		return false, err
	}
	h.logger.Warn("cut off the torn end of the history",
		"segment", seg.path, "offset", seg.end, "bytes", len(rest), "revision", seg.next, "problem", problem)
	return true, nil
}

// openTornHeader removes a segment whose creation was interrupted by a crash, and continues
// with the one before. cause is the problem of its header.
func (h *History) openTornHeader(f *os.File, seg *segment, first log.Revision, size int64, cause error) error {
	if !errors.Is(cause, log.ErrCorrupt) {
		return cause
	}
	if size > headerSize { // records are written only after the header is durable
		return h.openWithoutHeader(f, seg, first, size, cause)
	}
	if h.readOnly {
		return h.openPrevious(first)
	}
	if err := os.Remove(seg.path); err != nil {
		return err
	}
	if err := durable.SyncDir(h.dir); err != nil {
		return err
	}
	h.logger.Warn("removed a history segment that was being created", "segment", seg.path, "revision", first, "problem", cause)
	f.Close()
	return h.openPrevious(first)
}

// openPrevious opens the segment before an invalid one as the last segment.
func (h *History) openPrevious(first log.Revision) error {
	n := len(h.segments)
	if n == 0 {
		return nil
	}
	before := h.segments[n-1]
	h.segments = h.segments[:n-1]
	h.removeLost([]Lost{{First: before.first, Last: first - 1}}) // openLast decides again
	reopened := &segment{path: before.path}
	if err := h.openLast(reopened, before.first); err != nil {
		return err
	}
	if last := h.lastLocked(); last+1 != first {
		h.addLostEnd(before.corrupt(reopened.end, last+1, fmt.Sprintf("segment ends before revision %d, but the next one begins at %d", last+1, first)))
	}
	return nil
}

// findRecord returns the offset of the first valid record with the given revision or a later one; -1 if there is none.
// It computes few checksums: it first skips revisions that are too high for the number of records that fit into b.
func findRecord(b []byte, from log.Revision) int {
	most := from + log.Revision(len(b)/minRecord)
	_, offset := frame.Plain.Find(b, func(whole []byte) bool {
		if _, ok := bodyLength(whole); !ok {
			return false
		}
		if revision := log.Revision(binary.LittleEndian.Uint64(whole[frame.Header:])); revision < from || revision > most {
			return false
		}
		_, problem := parseRecord(whole)
		return problem == ""
	})
	return offset
}

// isOwnFile returns whether a history writes a file with this name.
func isOwnFile(name string) bool {
	_, segment := parseName(name)
	_, checkpoint := parseCheckpointName(name)
	return segment || checkpoint || name == anchorsFile || name == floorFile || name == boundedFile
}
