package fsm

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// maxNotes is the minimum number of streams whose newest note is remembered. When there are twice as many, the older
// half is forgotten.
const maxNotes = 16384

// Note says where the newest note of a stream is. The log has its text.
type Note struct {
	Stream   string // without "note/"
	Revision log.Revision
	TimeNS   int64 // effective time
}

// Notes yields the newest note of each remembered stream, sorted by stream.
func (v View) Notes() iter.Seq[*Note] { return all(v.tables().notes) }

// NotesBelow returns those of [View.Notes] whose streams have a prefix.
func (v View) NotesBelow(prefix string) iter.Seq[*Note] {
	return func(yield func(*Note) bool) {
		tree(v.tables().notes).Ascend(prefix, func(key string, c *cell[string, Note]) bool {
			return strings.HasPrefix(key, prefix) && yield(&c.row)
		})
	}
}

// noteWritten stores the position of a stream's newest note. log.CheckStream has checked the
// note.
func (s *State) noteWritten(c *change, n *eventpb.Note) {
	s.putNote(Note{Stream: n.Stream, Revision: c.rev, TimeNS: c.now})
	if tree(s.notes).Len() < 2*maxNotes {
		return
	}
	revisions := make([]log.Revision, 0, 2*maxNotes)
	for n := range all(s.notes) {
		revisions = append(revisions, n.Revision)
	}
	slices.Sort(revisions)
	oldest := revisions[len(revisions)-maxNotes]
	var gone []string
	for n := range all(s.notes) {
		if n.Revision < oldest {
			gone = append(gone, n.Stream)
		}
	}
	for _, stream := range gone {
		remove(s, s.notes, &s.write.note, stream)
	}
	if s.corrected(CorrectionForgottenStreams) {
		s.forgotten = s.forgotten.with(gone, c.rev)
	}
}

func (s *State) putNote(n Note) { put(s, s.notes, &s.write.note, n.Stream, n) }

func canonNote(b []byte, n *Note) []byte {
	b = appendString(b, n.Stream)
	b = appendUint(b, uint64(n.Revision))
	return appendUint(b, uint64(n.TimeNS))
}

func notePB(n *Note) *eventpb.SnapshotNote {
	return &eventpb.SnapshotNote{Stream: n.Stream, Revision: uint64(n.Revision), TimeUnixNs: n.TimeNS}
}

func (l *loader) note(pb *eventpb.SnapshotNote) error {
	if err := log.CheckNoteStream(pb.Stream); err != nil {
		return err
	}
	if pb.TimeUnixNs < 0 || pb.TimeUnixNs > l.s.timeNS || tree(l.s.notes).Len() == 2*maxNotes {
		return fmt.Errorf("bad time %d, or too many notes (%d); the log ends at time %d", pb.TimeUnixNs, tree(l.s.notes).Len(), l.s.timeNS)
	}
	if err := l.next(sectionNotes, pb.Stream); err != nil {
		return err
	}
	l.s.putNote(Note{Stream: pb.Stream, Revision: log.Revision(pb.Revision), TimeNS: pb.TimeUnixNs})
	return l.revisions(pb.Revision)
}
