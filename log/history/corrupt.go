package history

import (
	"fmt"

	"github.com/varve-net/varve/log"
)

// remedy says what an operator can do about damage. A history cannot be restored from the
// Raft log, which has been compacted.
const remedy = "restore this file from a copy of the directory; do not delete it, because later revisions need its chain"

// corrupt returns an error that describes a problem at an offset of a segment, and the
// revision that should be there.
func (s *segment) corrupt(offset int64, revision log.Revision, problem string) error {
	what, remedy := "history segment", remedy
	if s.exported {
		what, remedy = "exported file", "take another copy of it"
	}
	return &log.CorruptError{
		Revision: revision,
		What:     fmt.Sprintf("%s %s at offset %d: %s; %s", what, s.path, offset, problem, remedy),
	}
}

// chainBreakError returns the error for a segment that does not continue the chain of the one
// before.
func (s *segment) chainBreakError(chain log.Hash) error {
	return s.corrupt(0, s.first, fmt.Sprintf("header continues chain %s, but the segment before ends with %s", s.before, chain))
}
