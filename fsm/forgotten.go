package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The size of the filter, and the number of bits that each stream sets. With 870,000 streams in it, it takes one of 100
// other streams for one of them. Snapshots depend on both numbers.
const (
	forgottenBytes = 1 << 20
	forgottenBits  = 7
)

// forgotten is a Bloom filter of the streams of notes that the state has dropped. It may contain a stream that never
// had a note, but never misses one that had (ADR 103). Views share it, so it is never changed. nil is the empty filter.
type forgotten struct {
	revision log.Revision // of the last change
	filter   []byte
	sum      log.Hash // of filter
}

func newForgotten(revision log.Revision, filter []byte) *forgotten {
	return &forgotten{revision: revision, filter: filter, sum: sha256.Sum256(filter)}
}

// bitsOf returns the positions of a stream in the filter.
func bitsOf(stream string) (bits [forgottenBits]uint32) {
	sum := sha256.Sum256([]byte(stream))
	for i := range bits {
		bits[i] = binary.LittleEndian.Uint32(sum[4*i:]) % (8 * forgottenBytes)
	}
	return bits
}

// with returns a filter that also has streams.
func (f *forgotten) with(streams []string, revision log.Revision) *forgotten {
	filter := make([]byte, forgottenBytes)
	if f != nil {
		copy(filter, f.filter)
	}
	for _, stream := range streams {
		for _, bit := range bitsOf(stream) {
			filter[bit/8] |= 1 << (bit % 8)
		}
	}
	return newForgotten(revision, filter)
}

func (f *forgotten) mayHave(stream string) bool {
	if f == nil {
		return false
	}
	for _, bit := range bitsOf(stream) {
		if f.filter[bit/8]&(1<<(bit%8)) == 0 {
			return false
		}
	}
	return true
}

// checkForgotten returns an error if the event expects a revision of a stream whose newest note the state may have
// forgotten.
func (s *State) checkForgotten(e *eventpb.Event) error {
	n := e.GetNote()
	if e.ExpectedRevision == nil || n == nil || !s.forgotten.mayHave(n.Stream) {
		return nil
	}
	if _, known := lookup(s.notes, n.Stream); known {
		return nil
	}
	return fmt.Errorf("expected_revision: cannot be checked, because stream %s may have a note that "+
		"is older than the newest notes of %d other streams; read the stream, and append without this field",
		e.Stream, maxNotes)
}

// assumeForgotten fills the filter if the state may have dropped streams before it had one. Then at least maxNotes
// streams are left, and maxNotes revisions are older than all their notes.
func (s *State) assumeForgotten(c *change) {
	if tree(s.notes).Len() < maxNotes {
		return
	}
	for n := range all(s.notes) {
		if n.Revision <= maxNotes {
			return
		}
	}
	s.forgotten = newForgotten(c.rev, bytes.Repeat([]byte{0xff}, forgottenBytes))
}

// canon returns the bytes for digests; nil for the empty filter, as in older logs.
func (f *forgotten) canon() []byte {
	if f == nil {
		return nil
	}
	return append(appendUint(appendString(nil, "forgotten"), uint64(f.revision)), f.sum[:]...)
}

func (f *forgotten) pb() *eventpb.SnapshotForgotten {
	if f == nil {
		return nil
	}
	return &eventpb.SnapshotForgotten{Revision: uint64(f.revision), Filter: f.filter}
}

func (l *loader) forgotten(pb *eventpb.SnapshotForgotten) error {
	if pb == nil {
		return nil
	}
	if len(pb.Filter) != forgottenBytes || l.revisions(pb.Revision) != nil {
		return corruptf("forgotten streams of revision %d: the filter has %d bytes, want %d, or the log has no such revision",
			pb.Revision, len(pb.Filter), forgottenBytes)
	}
	l.s.forgotten = newForgotten(log.Revision(pb.Revision), bytes.Clone(pb.Filter))
	return nil
}
